package deepcopy_test

import (
	"container/list"
	"database/sql"
	"io"
	"math/big"
	"net/netip"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-nearside/nearside/internal/deepcopy"
)

type record struct {
	At      time.Time
	zone    *time.Location
	address netip.Addr
	amount  *big.Int
	labels  map[string][]string
	times   map[int]time.Time
	extra   any
	empty   []int
	parent  *record
	kind    reflect.Type
}

func newRecord() *record {
	return &record{
		At: time.Now(), zone: time.Local, address: netip.MustParseAddr("192.0.2.1"), amount: big.NewInt(7), empty: []int{}, kind: reflect.TypeFor[[]string](),
		labels: map[string][]string{"a": {"b"}}, times: map[int]time.Time{1: time.Unix(1, 0)}, extra: []any{map[string]any{"n": 1}},
	}
}

var copier = deepcopy.NewCopier()

func copyOf[T any](t *testing.T, v T) T {
	t.Helper()
	var copied T
	if err := deepcopy.For[T]().Copy(&copied, &v); err != nil {
		t.Fatal(err)
	}
	return copied
}

func TestCopy_IsEqualAndIndependent(t *testing.T) {
	original := newRecord()
	copied := copyOf(t, original)
	if !reflect.DeepEqual(copied, original) || copied.At != original.At || copied.kind != original.kind || copied.zone != time.Local || copied.address != original.address {
		t.Fatalf("got %+v, want %+v", copied, original)
	}
	copied.amount.SetInt64(8)
	copied.labels["a"][0] = "changed"
	copied.extra.([]any)[0].(map[string]any)["n"] = 2
	want := newRecord()
	want.At = original.At
	if !reflect.DeepEqual(original, want) {
		t.Errorf("the original has changed to %+v", original)
	}
}

func TestCopy_KeepsCyclesAndAliases(t *testing.T) {
	pointers := newRecord()
	pointers.parent = pointers
	if c := copyOf(t, pointers); c.parent != c || c == pointers {
		t.Error("the cycle of pointers was not copied")
	}
	table := map[string]any{}
	table["self"] = table
	if c := copyOf(t, table); reflect.ValueOf(c["self"]).UnsafePointer() != reflect.ValueOf(c).UnsafePointer() {
		t.Error("the cycle of maps was not copied")
	}
	slice := []any{nil}
	slice[0] = slice
	if c := copyOf(t, slice); &c[0].([]any)[0] != &c[0] {
		t.Error("the cycle of slices was not copied")
	}
	one := newRecord()
	if c := copyOf(t, []*record{one, one}); c[0] != c[1] || c[0] == one {
		t.Error("the alias was not copied")
	}
}

func TestNew_RefusesWhatWouldChange(t *testing.T) {
	written := new(struct {
		ID   int
		Text strings.Builder
	})
	written.Text.WriteString("a")
	var chain *record
	for range 20_000 {
		chain = &record{parent: chain}
	}
	for want, value := range map[string]any{
		".F is a function":          struct{ F func() }{func() {}},
		".c[] is a channel":         struct{ c []chan int }{c: []chan int{nil, make(chan int)}},
		".Mutex is for synchroniza": &struct{ sync.Mutex }{},
		".Err is an error":          struct{ Err error }{io.EOF},
		".DB.":                      struct{ DB *sql.DB }{new(sql.DB)},
		"a pointer to a field":      list.New(),
		"a field of another":        written,
		"has a chain of more":       chain,
		"[] is an error":            []any{io.EOF},
		".extra[] is a function":    &record{extra: map[string]any{"f": func() {}}},
	} {
		if _, err := copier.New(value); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%T: got %v, want %q", value, err, want)
		}
	}
}

// Each part of one array has the rest of it as its capacity, so copying that takes quadratic memory.
func TestCopy_DoesNotMultiplySpareCapacity(t *testing.T) {
	records := make([]record, 1000)
	if c := copyOf(t, [][]record{records[:1], records[1:2]}); cap(c[0]) != 1 {
		t.Errorf("the capacity is %d", cap(c[0]))
	}
	if c := copyOf(t, make([]int64, 0, 1000)); cap(c) != 0 || c == nil {
		t.Errorf("an empty slice has the capacity %d, or is nil", cap(c))
	}
}

func TestFor_IsNilWithoutReferences(t *testing.T) {
	type flat struct {
		Name string
		At   sql.NullTime
		IP   netip.Addr
		IDs  [2][16]byte
	}
	if deepcopy.For[flat]() != nil || deepcopy.For[[1]*int]() == nil {
		t.Error("want a copier only for the pointers")
	}
}

func TestDropping_OmitsOnlyTransientFieldsThatJSONOmits(t *testing.T) {
	type node struct {
		log    func()
		Memo   int `json:"-" nearside:"transient"`
		Views  int `nearside:"transient"`
		secret string
		Edges  []*node
	}
	v := node{log: func() {}, Memo: 1, Views: 2, secret: "a", Edges: []*node{{log: func() {}, Memo: 3, secret: "b"}}}
	original := v.Edges[0]
	if err := deepcopy.Dropping(reflect.TypeFor[node](), []string{".log", ".Edges[].log"})(reflect.ValueOf(&v).Elem()); err != nil {
		t.Fatal(err)
	}
	if want := (node{Views: 2, secret: "a", Edges: []*node{{secret: "b"}}}); !reflect.DeepEqual(v, want) || original.Memo != 3 {
		t.Errorf("got %+v, want %+v; the original is %+v", v, want, original)
	}
}
