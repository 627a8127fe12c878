package tables_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/tables"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

var outages = map[string]struct{ begin, end func(*world) }{
	"Redis is down":      {func(w *world) { w.redis.Down() }, func(w *world) { w.redis.Up() }},
	"messages are lost":  {func(w *world) { w.redis.Mute() }, func(w *world) { w.redis.Unmute() }},
	"the feed is down":   {func(w *world) { w.log.Fail(errors.New("no database")) }, func(w *world) { w.log.Fail(nil) }},
	"the feed is behind": {func(w *world) { w.log.Freeze(true) }, func(w *world) { w.log.Freeze(false) }},
}

func TestOutage_CallsThroughAndRecovers(t *testing.T) {
	for name, outage := range outages {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				instances := []instance{w.instance(), w.instance()}
				for _, in := range instances {
					w.caches(in)
				}
				outage.begin(w)
				w.rename("by hand")
				time.Sleep(11 * time.Second)
				for _, in := range instances {
					u, _ := in.byID(t.Context(), 1) // without the middleware
					if u.Name != "by hand" || w.caches(in) || !strings.Contains(findings(in.Set), "wrapped functions are not cached") {
						t.Errorf("during the outage: got %q, with the findings %s", u.Name, findings(in.Set))
					}
				}
				if waited := instances[1].post(func() { w.rename("eve") }); waited > 0 {
					t.Errorf("a write waited for %v", waited)
				}

				outage.end(w)
				for range 140 {
					time.Sleep(50 * time.Millisecond)
					if a, b := instances[0].name(), instances[1].name(); a != "eve" || b != "eve" {
						t.Fatalf("during the recovery: got %q and %q", a, b)
					}
				}
				for _, in := range instances {
					if !w.caches(in) || findings(in.Set) != "[]" {
						t.Errorf("after the outage: %s", findings(in.Set))
					}
				}
			})
		})
	}
}

func TestOutage_AllowStaleKeepsServing(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		in := w.instance(tables.AllowStale())
		w.caches(in)
		w.log.Fail(errors.New("no database"))
		synctest.Wait() // until the reader has stopped
		w.rename("eve")
		time.Sleep(time.Minute)
		if got := in.name(); got != "ada" {
			t.Errorf("got %q", got)
		}
	})
}

func TestOutage_CallsStayWithinMaxLoads(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		set := w.newSet(cache.Config{MaxLoads: 2})
		var shed atomic.Int64
		get := wrapSlowQuery(set, time.Second)
		w.start(set)
		w.redis.Down()
		synctest.Wait()
		var callers sync.WaitGroup
		for range 100 {
			callers.Go(func() {
				n, err := get()
				if errors.Is(err, cache.ErrOverloaded) {
					shed.Add(1)
				} else if err != nil || n > 2 {
					t.Errorf("%d concurrent queries, %v", n, err)
				}
			})
		}
		callers.Wait()
		if n := shed.Load(); n == 0 || n == 100 {
			t.Errorf("%d calls were shed", n)
		}
	})
}

// The reader is back before the writer has repeated its invalidation.
func TestOutage_WithoutAFeedWaitsForRepeatedInvalidations(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		writer, reader := w.declare(cache.Config{}), w.declare(cache.Config{})
		must(t, reader.Start(t.Context(), nil))
		w.caches(reader)
		w.redis.Down()
		time.Sleep(2 * time.Second)
		w.rename("eve")
		w.redis.Up()
		for !reader.Client().Bus().Live() {
			time.Sleep(time.Millisecond)
		}
		for began := time.Now(); time.Since(began) < 3*time.Second; time.Sleep(50 * time.Millisecond) {
			if w.caches(reader) {
				t.Fatalf("caching has resumed after %v", time.Since(began))
			}
		}
		writer.Changed(t.Context(), "users", "id", 1)
		time.Sleep(2 * time.Second)
		if got := reader.name(); got != "eve" {
			t.Errorf("got %q", got)
		}
		if !w.caches(reader) {
			t.Error("caching has not resumed")
		}
	})
}

func TestMiddleware_ClientsReadTheirWritesUnderRandomFaults(t *testing.T) { runRandomFaults(t, 0, 1) }

func TestMiddleware_ClientsReadTheirWritesUnderRandomFaults_Long(t *testing.T) {
	runRandomFaults(t, 1, 15)
}

func runRandomFaults(t *testing.T, firstSeed, endSeed uint64) {
	redistest.Slow(t)
	names := []string{"Redis is down", "messages are lost", "the feed is down", "the feed is behind"}
	for seed := firstSeed; seed < endSeed; seed++ {
		inWorld(t, func(t *testing.T, w *world) {
			random := rand.New(rand.NewPCG(seed, 0))
			instances := []instance{w.instance(), w.instance(), w.instance()}
			for step := range 150 {
				switch outage := outages[names[random.IntN(len(names))]]; random.IntN(30) {
				case 0:
					outage.begin(w)
				case 1, 2, 3, 4, 5, 6, 7, 8, 9, 10:
					outage.end(w)
				}
				time.Sleep(time.Duration(random.IntN(300)) * time.Millisecond)
				want := fmt.Sprint("name ", step)
				if waited := instances[random.IntN(3)].post(func() { w.rename(want) }); waited > 2*time.Second {
					t.Errorf("seed %d, step %d: the write waited for %v", seed, step, waited)
				}
				for range 6 {
					if got := instances[random.IntN(3)].name(); got != want {
						t.Fatalf("seed %d: got %q, want %q", seed, got, want)
					}
				}
			}
			if hits := instances[0].Client().Caches()[0].Stats().LocalHits; hits == 0 {
				t.Errorf("seed %d: nothing was cached", seed)
			}
		})
	}
}
