package deepcopy_test

import (
	"database/sql"
	"io"
	"math/big"
	"net/netip"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache/internal/deepcopy"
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
}

func newRecord() *record {
	return &record{
		At: time.Now(), zone: time.Local, address: netip.MustParseAddr("192.0.2.1"), amount: big.NewInt(7), empty: []int{},
		labels: map[string][]string{"a": {"b"}}, times: map[int]time.Time{1: time.Unix(1, 0)}, extra: []any{map[string]any{"n": 1}},
	}
}

var copier = deepcopy.NewCopier()

func copyOf[T any](t *testing.T, v T) T {
	t.Helper()
	source, err := copier.New(v)
	if err != nil {
		t.Fatal(err)
	}
	return copier.Copy(source).(T)
}

func TestCopy_IsEqualAndIndependent(t *testing.T) {
	original := newRecord()
	copied := copyOf(t, original)
	if !reflect.DeepEqual(copied, original) || copied.At != original.At || copied.zone != time.Local || copied.address != original.address {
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

// go-clone ends the process on a cycle that it does not expect.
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
	list := []any{nil}
	list[0] = list
	if c := copyOf(t, list); &c[0].([]any)[0] != &c[0] {
		t.Error("the cycle of slices was not copied")
	}
	one := newRecord()
	if c := copyOf(t, []*record{one, one}); c[0] != c[1] || c[0] == one {
		t.Error("the alias was not copied")
	}
}

func TestNew_RefusesWhatWouldChange(t *testing.T) {
	for want, value := range map[string]any{
		".F is a function":          struct{ F func() }{},
		".c[] is a channel":         struct{ c []chan int }{c: nil},
		".Mutex is for synchroniza": &struct{ sync.Mutex }{},
		".Err is an error":          struct{ Err error }{},
		".DB.":                      struct{ DB *sql.DB }{},
		"has a clone tag": struct {
			N int `clone:"skip"`
		}{},
		"in *errors.errorString":   []any{io.EOF},
		"in func(), the value is ": &record{extra: map[string]any{"f": func() {}}},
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
	numbers := make([]int64, 1000)
	var parts [][]int64
	for i := range numbers {
		parts = append(parts, numbers[i:i+1])
	}
	if _, err := copier.New(parts); err == nil {
		t.Error("the parts were copied with their capacity")
	}
	copyOf(t, make([]byte, 2<<20, 4<<20)) // as append leaves it
}
