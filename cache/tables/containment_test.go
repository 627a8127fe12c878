package tables_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/tables"
	"github.com/go-nearside/nearside/internal/dev/fakelog"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/invalidation/feed"
)

// Each write of such an instance stopped caching on the others until their next poll, and nothing reported it there.
func TestOutage_OfOneInstanceLeavesTheOthersCaching(t *testing.T) {
	for name, start := range map[string]func(*world) instance{
		"it cannot reach its feed": func(w *world) instance {
			unreachable := new(fakelog.Log)
			unreachable.Fail(errors.New("no route to the database"))
			in := w.declare(cache.Config{})
			must(w.t, in.Start(w.t.Context(), unreachable.Feed(w.t)))
			return in
		},
		"it has other declarations": func(w *world) instance {
			in := w.declare(cache.Config{})
			tables.Wrap(in.Set, "new", w.ofTeam, tables.Table("teams"))
			w.start(in.Set)
			return in
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				healthy := w.instance()
				broken := start(w)
				bob := func() { _, _ = healthy.byName("bob") }
				w.counting(bob)
				for step := range 300 {
					want := fmt.Sprint("name ", step)
					broken.post(func() { w.rename(want) })
					if got := healthy.name(); got != want {
						t.Fatalf("got %q, want %q", got, want)
					}
					synctest.Wait()
					if n := w.counting(bob); n != 0 {
						t.Fatalf("step %d: %d queries after the feed has passed the write", step, n)
					}
					for range 4 { // without hits, Check would report that the function's reloads do not pay
						w.counting(func() { healthy.name() })
					}
					time.Sleep(20 * time.Millisecond)
				}
				if got := findings(healthy.Set); !strings.Contains(got, "another instance takes writes but cannot wait for the feed") {
					t.Errorf("got %s", got)
				}
				if got := findings(broken.Set); !strings.Contains(got, "interrupts the caching of the instances whose feed works") {
					t.Errorf("the broken instance has %s", got)
				}
				time.Sleep(6 * time.Second)
				if findings(healthy.Set) != "[]" {
					t.Errorf("after the writes: %s", findings(healthy.Set))
				}
			})
		})
	}
}

func events(from, to int) (rows []fakelog.Row) {
	for id := from; id < to; id++ {
		rows = append(rows, fakelog.Row{"id": fmt.Sprint(id)})
	}
	return rows
}

// withEvents returns an instance that also has functions for a row and for all of the table events.
func (w *world) withEvents() (in instance, one, all func()) {
	in = w.declare(cache.Config{})
	byID := tables.Wrap(in.Set, "event", func(int) (int64, error) { return w.queries.Add(1), nil }, tables.Key("events", "id"))
	count := tables.Wrap(in.Set, "events", func() (int64, error) { return w.queries.Add(1), nil }, tables.Table("events"))
	return in, func() { _, _ = byID(-1) }, func() { _, _ = count() }
}

func TestFeed_InvalidatesOnlyTheDeclarationsOfATable(t *testing.T) {
	redistest.Slow(t)
	for name, change := range map[string]func(*world){
		"TRUNCATE":            func(w *world) { w.log.Truncate("events") },
		"a row without a key": func(w *world) { w.log.Insert("events", fakelog.Row{"other": "1"}) },
		"a large transaction": func(w *world) { w.log.Insert("events", events(10, 120_000)...) },
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				in, one, all := w.withEvents()
				w.start(in.Set)
				name := func() { in.name() }
				w.counting(func() { name(); one(); all() })
				change(w)
				must(t, in.Sync(t.Context()))
				if got := [...]int64{w.counting(name), w.counting(one), w.counting(all)}; got != [...]int64{0, 1, 1} {
					t.Errorf("the queries for another table, a row and all rows are %v", got)
				}
			})
		})
	}
}

func TestFeed_ALargeTransactionWithFewKeysInvalidatesOnlyThose(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		in, one, _ := w.withEvents()
		w.start(in.Set)
		if w.reloads(in.Set, one, func() { w.log.Insert("events", slices.Repeat(events(10, 20), 1500)...) }) {
			t.Error("another row was invalidated")
		}
	})
}

func TestFeed_OwnRulesStillInvalidateAllTags(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		in, _, _ := w.withEvents()
		f := w.log.Feed(t)
		feed.Tags(f, "events", in.Client(), func(feed.Row) ([]string, error) { return []string{"events"}, nil })
		must(t, in.Start(t.Context(), f))
		w.caches(in)
		w.log.Truncate("events")
		must(t, in.Sync(t.Context()))
		if n := w.counting(func() { in.name() }); n != 1 {
			t.Errorf("%d queries", n)
		}
	})
}

func TestCheck_NamesATableWhoseTagsDisplaceTheOthers_Long(t *testing.T) {
	w := &world{t: t, users: map[int64]*user{1: {ID: 1}}}
	server := redistest.Shared(t)
	config := cache.Config{Namespace: server.Prefix(t), ReadBudget: time.Minute, WriteBudget: time.Minute, Heartbeat: time.Minute}
	var sets []*tables.Set
	for range 2 {
		set, err := tables.Open("redis://"+server.Addr(), config)
		must(t, err)
		t.Cleanup(func() { set.Close() })
		tables.Wrap(set, "user", w.byID, tables.Key("users", "id"))
		tables.Wrap(set, "event", w.byID, tables.Key("events", "id"))
		w.start(set)
		sets = append(sets, set)
	}
	insert := func(from, to int) {
		for ; from < to; from += 5000 {
			w.log.Insert("events", events(from, from+5000)...)
			w.rename(fmt.Sprint(from))
			redistest.Eventually(t, "the feed has caught up", w.log.Confirmed)
		}
	}
	const want = "so many rows of events have changed"
	insert(0, 60_000)
	insert(0, 60_000)
	if got := findings(sets[0]); strings.Contains(got, want) {
		t.Errorf("for repeated tags: %s", got)
	}
	insert(60_000, 100_000)
	for _, set := range sets {
		redistest.Eventually(t, "each instance names the table", func() bool { return strings.Contains(findings(set), want) })
	}
}

func TestFeed_ManyDeclarationsOfOneTableCountAsOne_Long(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		in := w.declare(cache.Config{})
		for i := range 11 {
			tables.Wrap(in.Set, fmt.Sprint("event ", i), w.byID, tables.Key("events", "id").Columns(fmt.Sprint("c", i)))
		}
		f := w.start(in.Set)
		w.caches(in)
		w.log.Truncate("events")
		must(t, in.Sync(t.Context()))
		w.log.Insert("events", events(10, 12_000)...)
		must(t, in.Sync(t.Context()))
		if n := w.counting(func() { in.name() }); n != 0 || f.Stats().Whole != 2 || findings(in.Set) != "[]" {
			t.Errorf("%d queries after %d whole invalidations, with the findings %s", n, f.Stats().Whole, findings(in.Set))
		}
	})
}
