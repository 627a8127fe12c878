package tables_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/tables"
)

// inGoroutine calls f in a new goroutine, and waits for it.
func inGoroutine(f func()) {
	var done sync.WaitGroup
	done.Go(f)
	done.Wait()
}

// waysToCall return the name of user 1 to code that has a context.
var waysToCall = map[string]func(context.Context, instance) string{
	"with the context": nameOf,
	"without it":       func(_ context.Context, in instance) string { return nameOf(context.Background(), in) },
	"with an unrelated one": func(_ context.Context, in instance) string {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		return nameOf(ctx, in)
	},
	"in a goroutine with it": func(ctx context.Context, in instance) (name string) {
		inGoroutine(func() { name = nameOf(ctx, in) })
		return name
	},
	"in a goroutine with an unrelated one": func(_ context.Context, in instance) (name string) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(context.TODO()), time.Minute)
		defer cancel()
		ctx, cancel = context.WithCancel(ctx)
		defer cancel()
		inGoroutine(func() { name = nameOf(ctx, in) })
		return name
	},
	"in a goroutine without it": func(_ context.Context, in instance) (name string) {
		inGoroutine(func() { name = nameOf(context.Background(), in) })
		return name
	},
}

func nameOf(ctx context.Context, in instance) string {
	u, err := in.byID(ctx, 1)
	if err != nil {
		return err.Error()
	}
	return u.Name
}

// outdated returns an instance that has cached a name, and whose feed has yet to see that it is now "eve".
func (w *world) outdated() instance {
	in := w.instance()
	w.caches(in)
	w.log.Freeze(true)
	w.rename("eve")
	return in
}

// The writer's Invalidate overtook the feed, so the loader stored the old result for its whole TTL.
func TestWrap_LoadersAndUpdatesCallTheOriginal(t *testing.T) {
	type load = func(context.Context) (string, error)
	reads := map[string]func(context.Context, *cache.Cache[int, string], load) (string, error){
		"Get": func(ctx context.Context, c *cache.Cache[int, string], _ load) (string, error) { return c.Get(ctx, 1) },
		"Fetch": func(ctx context.Context, c *cache.Cache[int, string], f load) (string, error) {
			return c.Fetch(ctx, 1, f)
		},
		"Update": func(ctx context.Context, c *cache.Cache[int, string], f load) (string, error) {
			return c.Update(ctx, 1, f)
		},
		"GetMany": func(ctx context.Context, c *cache.Cache[int, string], _ load) (string, error) {
			names, err := c.GetMany(ctx, []int{1, 2})
			return names[1], err
		},
	}
	for operation, read := range reads {
		for way, call := range waysToCall {
			t.Run(operation+" "+way, func(t *testing.T) {
				inWorld(t, func(t *testing.T, w *world) {
					in := w.outdated()
					load := func(ctx context.Context) (string, error) { return call(ctx, in), nil }
					loader := cache.Single(func(ctx context.Context, _ int) (string, error) { return load(ctx) })
					above, err := cache.New(w.redis.Open(cache.Config{Namespace: "other"}), "above", loader, cache.Policy{TTL: time.Hour})
					must(t, err)
					in.serve("GET", func(_ http.ResponseWriter, r *http.Request) {
						if got, err := read(r.Context(), above, load); got != "eve" {
							t.Errorf("got %q, %v", got, err)
						}
					})
				})
			})
		}
	}
}

func TestWrap_ALoaderThatTracksDependenciesIsInvalidatedByTheFeed(t *testing.T) {
	for name, read := range map[string]func(*world, instance, func(context.Context)){
		"in a GET":  func(_ *world, in instance, get func(context.Context)) { get(context.Background()) },
		"in a POST": func(_ *world, in instance, get func(context.Context)) { in.serve("POST", handle(get)) },
		"during an outage": func(w *world, _ instance, get func(context.Context)) {
			outages["the feed is down"].begin(w)
			time.Sleep(time.Second)
			get(context.Background())
			outages["the feed is down"].end(w)
			time.Sleep(5 * time.Second)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				in := w.instance()
				loader := cache.Single(func(ctx context.Context, _ int) (string, error) { return nameOf(ctx, in), nil })
				above, err := cache.New(in.Client(), "above", loader, cache.Policy{TTL: time.Hour, TrackDependencies: true})
				must(t, err)
				w.counting(func() { read(w, in, func(ctx context.Context) { _, _ = above.Get(ctx, 1) }) })
				in.post(func() { w.rename("eve") })
				synctest.Wait()
				for range 2 {
					if got, err := above.Get(t.Context(), 1); got != "eve" {
						t.Errorf("got %q, %v", got, err)
					}
					synctest.Wait()
				}
				if above.Stats().LocalHits == 0 {
					t.Error("the outer cache has no hit")
				}
			})
		})
	}
}

// The entry in Redis had only the tags of the old declaration, which the feed no longer invalidated.
func TestWrap_ATrackedEntryDoesNotOutliveTheDeclarations(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		for i, d := range []tables.Dependency{tables.Key("users", "id"), tables.Key("users", "id").Ignore("seen_at")} {
			set := w.newSet(cache.Config{})
			in := instance{Set: set, byID: tables.Wrap(set, "by id", w.byID, d)}
			loader := cache.Single(func(ctx context.Context, _ int) (string, error) { return nameOf(ctx, in), nil })
			above, err := cache.New(in.Client(), "above", loader, cache.Policy{TTL: time.Hour, TrackDependencies: true})
			must(t, err)
			w.start(set)
			want := fmt.Sprint("name ", i)
			in.post(func() { w.rename(want) })
			w.counting(func() {
				if got, err := above.Get(t.Context(), 1); got != want {
					t.Errorf("release %d: got %q, %v", i, got, err)
				}
			})
			must(t, set.Close())
		}
	})
}

func handle(f func(context.Context)) http.HandlerFunc {
	return func(_ http.ResponseWriter, r *http.Request) { f(r.Context()) }
}

// http.TimeoutHandler starts a goroutine, in which a PUT read a cached row and saved it.
func TestMiddleware_WritersReadTheDatabaseBehindAnotherGoroutine(t *testing.T) {
	for way, call := range waysToCall {
		t.Run(way, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				in := w.outdated()
				var got string
				handler := http.TimeoutHandler(handle(func(ctx context.Context) { got = call(ctx, in) }), time.Minute, "")
				in.serve("PUT", handler.ServeHTTP)
				if got != "eve" {
					t.Errorf("got %q", got)
				}
			})
		})
	}
}

// whileWriting calls f while the handler of a POST is running.
func (in instance) whileWriting(f func()) {
	finish := make(chan struct{})
	var writer sync.WaitGroup
	defer writer.Wait()
	defer close(finish)
	writer.Go(func() { in.post(func() { <-finish }) })
	synctest.Wait()
	f()
}

func TestMiddleware_ReadersStayCachedWhileOthersWrite(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		in := w.instance()
		w.caches(in)
		get := func(handler http.Handler) {
			ctx := context.WithValue(t.Context(), http.ServerContextKey, new(http.Server))
			in.Middleware(handler).ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, "GET", "/", nil))
		}
		withContext := handle(func(ctx context.Context) { nameOf(ctx, in) })
		without := handle(func(context.Context) { nameOf(context.Background(), in) })
		in.whileWriting(func() {
			if n := w.counting(func() { get(without); get(http.TimeoutHandler(withContext, time.Minute, "")) }); n != 0 {
				t.Errorf("%d queries", n)
			}
		})
		if n := w.counting(func() { get(http.TimeoutHandler(without, time.Minute, "")) }); n != 0 || findings(in.Set) != "[]" {
			t.Errorf("%d queries without a writer, and the findings %s", n, findings(in.Set))
		}

		in.whileWriting(func() {
			for range 1000 {
				nameOf(context.Background(), in)
			}
		})
		if got := findings(in.Set); !strings.Contains(got, `"by id" is mostly not cached`) {
			t.Errorf("got %s", got)
		}
	})
}

// The feed invalidates the entry of the middle cache, but not what the top one has built from it. A miss calls the original.
func TestWrap_ReportsAnUntrackedCacheAboveATrackedOne(t *testing.T) {
	type names = *cache.Cache[int, string]
	reads := map[string]func(ctx context.Context, top, middle names) (string, error){
		"Get": func(ctx context.Context, top, _ names) (string, error) { return top.Get(ctx, 1) },
		"Update": func(ctx context.Context, top, middle names) (string, error) {
			return top.Update(ctx, 1, func(ctx context.Context) (string, error) { return middle.Get(ctx, 1) })
		},
		"GetMany in Fetch": func(ctx context.Context, top, middle names) (string, error) {
			return top.Fetch(ctx, 1, func(ctx context.Context) (string, error) {
				all, err := middle.GetMany(ctx, []int{1})
				return all[1], err
			})
		},
	}
	for operation, read := range reads {
		for _, hit := range []bool{false, true} {
			t.Run(fmt.Sprint(operation, " hit=", hit), func(t *testing.T) {
				inWorld(t, func(t *testing.T, w *world) {
					in := w.outdated()
					loader := cache.Single(func(ctx context.Context, _ int) (string, error) { return nameOf(ctx, in), nil })
					middle, err := cache.New(in.Client(), "middle", loader, cache.Policy{TTL: time.Hour, TrackDependencies: true})
					must(t, err)
					tracking, err := cache.New(in.Client(), "tracking", cache.Single(middle.Get), cache.Policy{TTL: time.Hour, TrackDependencies: true})
					must(t, err)
					top, err := cache.New(in.Client(), "top", cache.Single(middle.Get), cache.Policy{TTL: time.Hour})
					must(t, err)
					if hit {
						w.counting(func() { _, _ = tracking.Get(t.Context(), 1) })
						w.counting(func() { _, _ = middle.Get(cache.Consistent(t.Context()), 1) })
					}
					if got := findings(in.Set); got != "[]" {
						t.Errorf("before the untracked read: %s", got)
					}

					got, err := read(t.Context(), top, middle)
					must(t, err)
					reported := strings.Contains(findings(in.Set), `"by id" is read through the cache "middle" by an untracked loader or Update of "top"`)
					if current := got == "eve"; (!hit && !current) || !reported {
						t.Errorf("got %q, with the findings %s", got, findings(in.Set))
					}
				})
			})
		}
	}
}

func TestWrap_ReportsOnlyTheReadsThatAnUntrackedCacheStores(t *testing.T) {
	type names = *cache.Cache[int, string]
	later := func(ctx context.Context, middle names) {
		time.AfterFunc(time.Second, func() { _, _ = middle.Get(context.WithoutCancel(ctx), 1) })
	}
	for name, test := range map[string]struct {
		tracks, reported bool
		load             func(ctx context.Context, in instance, middle, other names)
	}{
		"under Untracked":     {true, true, func(ctx context.Context, _ instance, middle, _ names) { _, _ = middle.Get(cache.Untracked(ctx), 1) }},
		"without the context": {false, true, func(_ context.Context, _ instance, middle, _ names) { _, _ = middle.Get(context.Background(), 1) }},
		"a miss without it":   {true, true, func(_ context.Context, _ instance, middle, _ names) { _, _ = middle.Get(context.Background(), 2) }},
		"by another caller meanwhile": {false, false, func(_ context.Context, _ instance, middle, _ names) {
			inGoroutine(func() { _, _ = middle.Get(context.Background(), 1) })
		}},
		"under Bypass":   {false, false, func(ctx context.Context, _ instance, middle, _ names) { _, _ = middle.Get(cache.Bypass(ctx), 1) }},
		"after the load": {false, false, func(ctx context.Context, _ instance, middle, _ names) { later(ctx, middle) }},
		"through an index": {true, false, func(ctx context.Context, _ instance, middle, _ names) {
			byName, err := cache.NewIndex(middle, "by name", func(context.Context, string) (int, error) { return 1, nil }, func(name string) string { return name })
			if err == nil {
				_, err = byName.Get(ctx, "ada")
			}
			if err != nil {
				t.Error(err)
			}
		}},
		"an Update that calls the function": {true, false, func(ctx context.Context, in instance, middle, other names) {
			_, _ = other.Update(ctx, 1, func(ctx context.Context) (string, error) {
				later(ctx, middle)
				return nameOf(ctx, in), nil
			})
		}},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				in := w.instance()
				open := func(name string, tracks bool, load func(context.Context) string) names {
					loader := cache.Single(func(ctx context.Context, _ int) (string, error) { return load(ctx), nil })
					c, err := cache.New(in.Client(), name, loader, cache.Policy{TTL: time.Hour, TrackDependencies: tracks})
					must(t, err)
					return c
				}
				name := func(ctx context.Context) string { return nameOf(ctx, in) }
				middle, other := open("middle", true, name), open("other", false, name)
				top := open("top", test.tracks, func(ctx context.Context) string {
					test.load(ctx, in, middle, other)
					return "top"
				})
				w.counting(func() { _, _ = middle.Get(t.Context(), 1) })
				w.counting(func() { _, _ = top.Get(t.Context(), 1) })
				time.Sleep(2 * time.Second)
				if got := findings(in.Set); (got != "[]") != test.reported {
					t.Errorf("got %s", got)
				}
			})
		})
	}
}

// An index trusts find for a row that still has the key, such as one that is only marked as deleted.
func TestWrap_ReportsAnIndexThatFindsItsKeysInATrackedCache(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		set := w.newSet(cache.Config{})
		active := tables.Wrap(set, "active", func(_ context.Context, name string) (int64, error) {
			return w.where(func(u *user) bool { return u.Name == name && u.Team != 0 })[0].ID, nil
		}, anyUser)
		w.start(set)
		ids, err := cache.New(set.Client(), "ids", cache.Single(active), cache.Policy{TTL: time.Hour, TrackDependencies: true})
		must(t, err)
		users, err := cache.New(set.Client(), "users", cache.Single(w.byID), cache.Policy{TTL: time.Hour})
		must(t, err)
		nameOf := func(u *user) string { return u.Name }
		throughCache, err := cache.NewIndex(users, "through a cache", ids.Get, nameOf)
		must(t, err)
		direct, err := cache.NewIndex(users, "direct", active, nameOf)
		must(t, err)
		w.counting(func() { _, _ = ids.Get(t.Context(), "ada") })

		w.log.Freeze(true)
		w.write(1, &user{ID: 1, Name: "ada"})
		w.write(2, &user{ID: 2, Team: 8, Name: "ada"})
		if u, err := direct.Get(t.Context(), "ada"); err != nil || u.ID != 2 || findings(set) != "[]" {
			t.Errorf("the direct index has returned %v, %v, with the findings %s", u, err, findings(set))
		}
		w.counting(func() { _, _ = throughCache.Get(t.Context(), "ada") })
		w.log.Freeze(false)
		must(t, set.Sync(t.Context()))
		u, err := throughCache.Get(t.Context(), "ada")
		must(t, err)
		if stale := u.ID == 1; !stale || !strings.Contains(findings(set), `by an untracked loader or Update of "users/through a cache"`) {
			t.Errorf("got %v, with the findings %s", u, findings(set))
		}
	})
}

// A context with values is that of a server such as gRPC, whose hits must not depend on the misses of other caches.
func TestWrap_CallsWithTheirOwnValuesStayCachedDuringALoad(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		in := w.instance()
		w.caches(in)
		type peerKey struct{}
		call, cancel := context.WithCancel(context.WithValue(context.Background(), peerKey{}, 1))
		defer cancel()
		loader := cache.Single(func(context.Context, int) (queries int64, _ error) {
			before := w.queries.Load()
			inGoroutine(func() { nameOf(call, in) })
			return w.queries.Load() - before, nil
		})
		other, err := cache.New(in.Client(), "other", loader, cache.Policy{TTL: time.Hour})
		must(t, err)
		if n, err := other.Get(t.Context(), 1); n != 0 || err != nil {
			t.Errorf("%d queries, %v", n, err)
		}
	})
}

func TestMiddleware_JobsStayWithinMaxLoadsWhileARequestWrites(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		in := w.declare(cache.Config{MaxLoads: 4})
		get := wrapSlowQuery(in.Set, time.Millisecond)
		w.start(in.Set)
		in.whileWriting(func() {
			var jobs sync.WaitGroup
			for range 100 {
				jobs.Go(func() {
					if n, err := get(); n > 4 || err != nil {
						t.Errorf("%d concurrent queries, %v", n, err)
					}
				})
			}
			jobs.Wait()
		})
	})
}

// The loaders held all of the MaxLoads, and their goroutines waited for one.
func TestWrap_GoroutinesOfLoadersHaveTheirOwnSlots(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		set := w.newSet(cache.Config{MaxLoads: 4})
		get := wrapSlowQuery(set, time.Millisecond)
		w.start(set)
		loader := cache.Single(func(context.Context, int) (string, error) {
			time.Sleep(time.Millisecond)
			var parts sync.WaitGroup
			for range 3 {
				parts.Go(func() {
					if n, err := get(); n > 4 || err != nil {
						t.Errorf("%d concurrent queries, %v", n, err)
					}
				})
			}
			parts.Wait()
			return "page", nil
		})
		above, err := cache.New(set.Client(), "above", loader, cache.Policy{TTL: time.Hour})
		must(t, err)
		var readers sync.WaitGroup
		for key := range 12 {
			readers.Go(func() {
				if _, err := above.Get(t.Context(), key); err != nil {
					t.Error(err)
				}
			})
		}
		readers.Wait()
	})
}

func TestWrap_CountsTheCallsThatFindNoSpareSlot(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		set := w.newSet(cache.Config{MaxLoads: 1})
		get := wrapSlowQuery(set, time.Second)
		w.start(set)
		var shed atomic.Uint64
		loader := cache.Single(func(context.Context, int) (string, error) {
			var parts sync.WaitGroup
			for range 20 {
				parts.Go(func() {
					if _, err := get(); errors.Is(err, cache.ErrOverloaded) {
						shed.Add(1)
					}
				})
			}
			synctest.Wait()
			if got := findings(set); !strings.Contains(got, "MaxLoads is reached: 2 loads are running and 19 are waiting") {
				t.Errorf("got %s", got)
			}
			parts.Wait()
			return "page", nil
		})
		function := set.Client().Caches()[0]
		above, err := cache.New(set.Client(), "above", loader, cache.Policy{TTL: time.Hour, LoadTimeout: time.Minute})
		must(t, err)
		_, err = above.Get(t.Context(), 1)
		must(t, err)
		if counted := function.Stats().LoadErrors; shed.Load() == 0 || counted != shed.Load() {
			t.Errorf("%d of %d shed calls are counted", counted, shed.Load())
		}
		if counted := set.Client().Stats().Overloaded; counted != shed.Load() {
			t.Errorf("the client has counted %d of %d shed calls", counted, shed.Load())
		}
	})
}
