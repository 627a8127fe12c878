package codec

import (
	"encoding/json"
	"math"
	"math/big"
	"reflect"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

type stamped struct {
	time.Time
	Name string
}

func TestLosses_ReportsFieldPaths(t *testing.T) {
	type hidden struct{ name string }
	type mixed struct {
		ID    int
		cache string
		Left  string `json:"-"`
		Tags  []string
		At    time.Time
		Next  *mixed
		Any   any
	}
	type outer struct{ Rows []stamped }
	now := time.Now()
	self := &mixed{ID: 1}
	self.Next = &mixed{ID: 2, Next: &mixed{ID: 3}}
	check := func(name, want, got string) {
		if got != want {
			t.Errorf("%s: %q, want %q", name, got, want)
		}
	}
	check("an embedded time", ".Name", after(t, stamped{now, "Ada"}))
	check("an embedded time in a slice", ".Rows[].Name", after(t, outer{[]stamped{{now, ""}, {now, "Ada"}}}))
	check("unexported fields alone", ".name", after(t, hidden{"Ada"}))
	check("omitted and unexported fields", ".cache .Left", after(t, mixed{ID: 1, cache: "x", Left: "y", Tags: []string{}, At: now, Any: 1.5}))
	check("a map value", "[].Left", after(t, map[string]*mixed{"a": {Left: "y"}}))
	check("a struct in an interface", ".Any", after(t, mixed{Any: mixed{ID: 1}}))
	check("structs in a list in an interface", "[]", after(t, map[string]any{"rows": []mixed{{Left: "y"}}}))
	check("scalars in an interface", "", after(t, []any{1, 0, "", time.Second, []string{"a"}, map[string]int{"a": 1}, (*int)(nil)}))
	for name, changed := range map[string]any{
		"bytes": []byte("abc"), "a time": now, "a pointer to a time": &now, "times": []time.Time{now}, "raw JSON": json.RawMessage(`{"a":1}`),
		"integer keys": map[int]string{1: "a"}, "nested bytes": map[string][]byte{"a": {1}}, "a big number": big.NewInt(7),
	} {
		check(name+" in an interface", "[]", after(t, map[string]any{"k": changed}))
	}
	check("a time with a zone offset in seconds", ".At", after(t, mixed{At: now.In(time.FixedZone("", 61))}))
	check("a value that is normalized", "", after(t, quantity{amount: 1000, scale: -3, Unit: "m"}))
	check("a value that is rounded", WholeValue, after(t, quantity{amount: 1500, scale: -3, Unit: "m"}))
	check("a redacted value", WholeValue, after(t, secret("hunter2")))
	check("raw JSON", "", after(t, json.RawMessage(`{ "a": 1 }`)))
	check("a big number", "", after(t, []*big.Int{big.NewInt(0), big.NewInt(7)}))
	check("a transient field", "", after(t, struct {
		Derived int `json:"-" nearside:"transient"`
	}{1}))
	check("pointers", "", after(t, self))
	check("nothing", "", after(t, mixed{}))
	check("a zero time", "", after(t, mixed{ID: 1, At: time.Time{}.In(time.FixedZone("x", 60))}))
	check("an empty slice", "", after(t, []int{}))
	check("a number", "", after(t, 7))
	check("a map", "", after(t, map[string]stamped{"a": {now, ""}}))
}

// after returns the paths that a value loses in the default codec.
func after[V any](t *testing.T, v V) string {
	t.Helper()
	c := Default[V]()
	data, err := c.Append(nil, v)
	if err != nil {
		t.Fatal(err)
	}
	back, err := c.Decode(data)
	if err != nil {
		t.Fatal(err)
	}
	return lostPaths(v, back)
}

func changesOf[V any](before, after V, transient ...string) Changes {
	return Compare(reflect.ValueOf(&before).Elem(), reflect.ValueOf(&after).Elem(), transient)
}

// quantity is stored as a whole number, so that equal values can have different fields.
type quantity struct {
	amount, scale int
	Unit          string
}

func (q quantity) value() float64               { return float64(q.amount) * math.Pow10(q.scale) }
func (q quantity) Equal(other quantity) bool    { return q.value() == other.value() }
func (q quantity) MarshalJSON() ([]byte, error) { return json.Marshal(int(q.value())) }

func (q *quantity) UnmarshalJSON(data []byte) error {
	q.Unit = "m"
	return json.Unmarshal(data, &q.amount)
}

func TestLosses_IgnoredPaths(t *testing.T) {
	type inner struct{ A, B int }
	type outer struct {
		Row  inner
		Rows []inner
	}
	if got := changesOf(outer{inner{1, 1}, []inner{{1, 1}}}, outer{Rows: []inner{{}}}, ".Row", ".Rows[].A").All; len(got) != 1 || got[0] != ".Rows[].B" {
		t.Errorf("reported %q, want .Rows[].B", got)
	}
}

type secret string

func (secret) MarshalText() ([]byte, error) { return []byte("***"), nil }

// fragile has an Equal method that panics.
type fragile struct{ text *string }

func (f fragile) Equal(other fragile) bool     { return *f.text == *other.text }
func (f fragile) MarshalJSON() ([]byte, error) { return []byte("0"), nil }
func (*fragile) UnmarshalJSON([]byte) error    { return nil }

// linked omits its parent, and its dependencies, which are shared.
type linked struct {
	Parent       *linked `nearside:"transient"`
	Dependencies []*linked
}

func (linked) MarshalJSON() ([]byte, error) { return []byte("0"), nil }
func (*linked) UnmarshalJSON([]byte) error  { return nil }

func TestCompare_TellsChangesFromLosses(t *testing.T) {
	type row struct {
		Fragile *fragile
		Hash    string `json:"-"`
		hits    atomic.Int64
		memo    sync.Map
		Days    map[time.Time]int
		Linked  *linked
	}
	check := func(name string, r *row, wantChanged, wantLost string) {
		t.Helper()
		if _, changed := decoded(t, r); changed != wantChanged || after(t, r) != wantLost {
			t.Errorf("%s: changed %q and lost %q, want %q and %q", name, changed, after(t, r), wantChanged, wantLost)
		}
	}
	check("a panic", &row{Fragile: new(fragile), Hash: "x"}, ".Fragile .Hash", ".Hash")
	check("keys in UTC", &row{Days: map[time.Time]int{time.Unix(1, 0).UTC(): 1}}, "", "")
	check("keys that are not identical", &row{Days: map[time.Time]int{time.Now(): 1}}, ".Days", "")

	used := new(row)
	used.memo.Load(1)
	check("an empty memo", used, "", "")
	used.memo.Store(1, 1)
	used.hits.Add(1)
	check("a memo and a counter", used, ".hits .memo", "")

	cycle := new(linked)
	cycle.Parent = cycle
	check("a transient cycle", &row{Linked: cycle}, "", "")
	graph := new(linked)
	for range 100 { // it has 2^100 paths
		graph = &linked{Dependencies: []*linked{graph, graph}}
	}
	check("shared parts", &row{Linked: graph}, ".Linked.Dependencies", ".Linked.Dependencies")
}
