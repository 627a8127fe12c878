package tables_test

import (
	"database/sql"
	"fmt"
	"runtime"
	"runtime/debug"
	"strings"
	"testing"
	"testing/synctest"
	"time"
	_ "time/tzdata"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/tables"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

func TestWrap_EqualTimesShareAResult(t *testing.T) {
	type filter struct{ Range [2]sql.NullTime }
	inWorld(t, func(t *testing.T, w *world) {
		set := w.newSet(cache.Config{})
		get := tables.Wrap(set, "get", func(at time.Time, _ filter) (string, error) {
			w.queries.Add(1)
			return at.AddDate(0, 6, 0).String(), nil
		}, anyUser)
		w.start(set)
		loaded := func(name string) func() *time.Location {
			return func() *time.Location {
				zone, err := time.LoadLocation(name)
				must(t, err)
				return zone
			}
		}
		for _, zone := range []func() *time.Location{
			loaded("Europe/Berlin"), loaded("Europe/Paris"),
			func() *time.Location { return time.FixedZone("Europe/Berlin", 3600) },
			func() *time.Location { return time.FixedZone("", 19800) },
		} {
			for _, want := range []int64{1, 0} {
				at := time.Date(2027, 1, 1, 0, 0, 0, 0, zone())
				var got string
				n := w.counting(func() { got, _ = get(at, filter{[2]sql.NullTime{1: {Time: at}}}) })
				if n != want || got != at.AddDate(0, 6, 0).String() {
					t.Errorf("%v: got %s with %d queries", at, got, n)
				}
			}
		}
	})
}

type link struct {
	Next *link
	More any
}

func TestWrap_ReportsWhatExceedsALimit(t *testing.T) {
	redistest.Slow(t)
	chain := func(length int, through string) (first *link, _ error) {
		for range length {
			switch through {
			case "pointers":
				first = &link{Next: first}
			case "maps":
				first = &link{More: map[int]*link{0: first}}
			default:
				first = &link{More: []*link{first}}
			}
		}
		return first, nil
	}
	for _, test := range []struct {
		length        int
		through, want string
	}{
		{10_000, "pointers", "[]"},
		{1_000_000, "pointers", "a chain of more than 10000"},
		{10_000, "maps", "a chain of more than 10000"},
		{10_000, "slices", "a chain of more than 10000"},
		{1, strings.Repeat("x", 2000), "its arguments exceed 1024 bytes"},
	} {
		inWorld(t, func(t *testing.T, w *world) {
			set := w.newSet(cache.Config{})
			get := tables.Wrap(set, "get", chain, anyUser)
			w.start(set)
			for range 2 {
				if got, err := get(test.length, test.through); got == nil {
					t.Errorf("got nil, %v", err)
				}
				synctest.Wait()
			}
			cached := set.Client().Caches()[0].Stats().LocalHits > 0
			if got := findings(set); !strings.Contains(got, test.want) || cached != (got == "[]") {
				t.Errorf("%d %.10s: cached = %t, with the findings %s", test.length, test.through, cached, got)
			}
		})
	}
}

func liveBytes() int64 {
	runtime.GC()
	runtime.GC()
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return int64(stats.HeapAlloc)
}

// The estimate stopped after a few thousand parts, and so counted less than a third of such a list.
func TestWrap_CountsEveryPartOfAResult(t *testing.T) {
	redistest.Slow(t)
	type item struct {
		SKU, Title string
		Labels     map[string]string
	}
	type order struct{ Items []*item }
	inWorld(t, func(t *testing.T, w *world) {
		set := w.newSet(cache.Config{})
		get := tables.Wrap(set, "orders", func(user int) (orders []*order, _ error) {
			for range 100 {
				o := new(order)
				for n := range 20 {
					o.Items = append(o.Items, &item{fmt.Sprint("sku ", n), strings.Repeat("title", 9+user%2), map[string]string{"size": fmt.Sprint(100 + n)}})
				}
				orders = append(orders, o)
			}
			return orders, nil
		}, anyUser)
		w.start(set)
		w.counting(func() { _, _ = get(0) })
		counted := func() int64 { return set.Client().Caches()[0].Stats().LocalBytes }
		liveBefore, countedBefore := liveBytes(), counted()
		for user := range 20 {
			w.counting(func() { _, _ = get(1 + user) })
		}
		if ratio := float64(liveBytes()-liveBefore) / float64(counted()-countedBefore); ratio < 0.8 || ratio > 1.2 {
			t.Errorf("the results take %.2f times their counted size", ratio)
		}
	})
}

func TestNew_LimitsTheMemoryOfAllFunctionsTogether(t *testing.T) {
	const limit = 256 << 20
	large := strings.Repeat("x", 8<<20) // each entry counts it, but none copies it
	inWorld(t, func(t *testing.T, w *world) {
		set := w.newSet(cache.Config{})
		var functions []func(int) (string, error)
		for n := range 8 {
			functions = append(functions, tables.Wrap(set, fmt.Sprint(n), func(int) (string, error) { return large, nil }, anyUser))
		}
		w.start(set)
		for key := range 8 {
			for _, get := range functions {
				w.counting(func() { _, _ = get(key) })
			}
		}
		var total int64
		for _, c := range set.Client().Caches() {
			total += c.Stats().LocalBytes
		}
		if total > limit || total < limit/2 {
			t.Errorf("%d MiB", total>>20)
		}
	})
}

func TestWrap_CountsTheArguments(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		set := w.newSet(cache.Config{})
		get := tables.Wrap(set, "get", func(string) (int, error) { return 1, nil }, anyUser)
		w.start(set)
		w.counting(func() { _, _ = get(strings.Repeat("x", 1000)) })
		if got := set.Client().Caches()[0].Stats().LocalBytes; got < 1500 {
			t.Errorf("the entry counts as %d bytes", got)
		}
	})
}

// The copy reaches each link through All. A comparison skips that field if its length differs, and overflowed the stack in Last.
func TestWrap_ComparesALongChainThatIsAlsoAList_Long(t *testing.T) {
	type chain struct {
		All  []*link
		Last *link
	}
	build := func(length int) (c chain) {
		for range length {
			c.Last = &link{Next: c.Last}
			c.All = append(c.All, c.Last)
		}
		return c
	}
	defer debug.SetMaxStack(debug.SetMaxStack(128 << 20))
	if !differs(t, "none", build(300_000), build(300_001)) {
		t.Error("the chains are equal")
	}
}
