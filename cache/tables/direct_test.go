package tables_test

import (
	"context"
	"fmt"
	"net/http"
	"sync"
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
				asJob(t, func(t *testing.T, w *world) {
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
		"in a job":  func(_ *world, _ instance, get func(context.Context)) { get(context.Background()) },
		"in a GET":  func(_ *world, in instance, get func(context.Context)) { in.serve("GET", handle(get)) },
		"in a POST": func(_ *world, in instance, get func(context.Context)) { in.serve("POST", handle(get)) },
		"during an outage": func(w *world, in instance, get func(context.Context)) {
			outages["the feed is down"].begin(w)
			time.Sleep(time.Second)
			in.serve("GET", handle(get))
			outages["the feed is down"].end(w)
			time.Sleep(5 * time.Second)
		},
	} {
		t.Run(name, func(t *testing.T) {
			asJob(t, func(t *testing.T, w *world) {
				in := w.instance()
				above := in.track(t)
				w.counting(func() { read(w, in, func(ctx context.Context) { _, _ = above.Get(ctx, 1) }) })
				in.post(func() { w.rename("eve") })
				synctest.Wait()
				for range 2 {
					if got, err := in.read(above); got != "eve" {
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
	asJob(t, func(t *testing.T, w *world) {
		for i, d := range []tables.Dependency{tables.Key("users", "id"), tables.Key("users", "id").Ignore("seen_at")} {
			set := w.newSet(cache.Config{})
			in := instance{Set: set, byID: tables.Wrap(set, "by id", w.byID, d)}
			above := in.track(t)
			w.start(set)
			want := fmt.Sprint("name ", i)
			in.post(func() { w.rename(want) })
			w.counting(func() {
				if got, err := in.read(above); got != want {
					t.Errorf("release %d: got %q, %v", i, got, err)
				}
			})
			must(t, set.Close())
		}
	})
}

// read returns the value of key 1 to a reader.
func (in instance) read(c *cache.Cache[int, string]) (value string, err error) {
	err = in.Read(context.Background(), func(ctx context.Context) error {
		value, err = c.Get(ctx, 1)
		return err
	})
	return value, err
}

func handle(f func(context.Context)) http.HandlerFunc {
	return func(_ http.ResponseWriter, r *http.Request) { f(r.Context()) }
}

// http.TimeoutHandler starts a goroutine, in which a PUT read a cached row and saved it.
func TestMiddleware_WritersReadTheDatabaseBehindAnotherGoroutine(t *testing.T) {
	for way, call := range waysToCall {
		t.Run(way, func(t *testing.T) {
			asJob(t, func(t *testing.T, w *world) {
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
	asJob(t, func(t *testing.T, w *world) {
		in := w.instance()
		w.caches(in)
		get := func(handler http.Handler) { in.serve("GET", handler.ServeHTTP) }
		withContext := handle(func(ctx context.Context) { nameOf(ctx, in) })
		without := handle(func(context.Context) { nameOf(context.Background(), in) })
		in.whileWriting(func() {
			for _, handler := range []http.Handler{withContext, without} {
				if n := w.counting(func() { get(handler); get(http.TimeoutHandler(handler, time.Minute, "")) }); n != 0 {
					t.Errorf("%d queries", n)
				}
			}
		})
	})
}

// The feed invalidates the entry of the middle cache, but not what the top one has built from it, which stayed stale for its TTL.
func TestWrap_AnUntrackedCacheBypassesATrackedOneAboveAFunction(t *testing.T) {
	type names = *cache.Cache[int, string]
	fetching := func(load func(context.Context, names) (string, error)) func(context.Context, names, names) (string, error) {
		return func(ctx context.Context, top, middle names) (string, error) {
			return top.Fetch(ctx, 1, func(ctx context.Context) (string, error) { return load(ctx, middle) })
		}
	}
	reads := map[string]func(ctx context.Context, top, middle names) (string, error){
		"Get": fetching(func(ctx context.Context, middle names) (string, error) { return middle.Get(ctx, 1) }),
		"Update": func(ctx context.Context, top, middle names) (string, error) {
			return top.Update(ctx, 1, func(ctx context.Context) (string, error) { return middle.Get(ctx, 1) })
		},
		"GetMany": fetching(func(ctx context.Context, middle names) (string, error) {
			all, err := middle.GetMany(ctx, []int{1})
			return all[1], err
		}),
		"without the context": fetching(func(_ context.Context, middle names) (string, error) { return middle.Get(context.Background(), 1) }),
		"in a goroutine without it": fetching(func(_ context.Context, middle names) (name string, err error) {
			inGoroutine(func() { name, err = middle.Get(context.Background(), 1) })
			return name, err
		}),
		"under Untracked": func(ctx context.Context, top, middle names) (string, error) {
			loader := cache.Single(func(ctx context.Context, id int) (string, error) { return middle.Get(cache.Untracked(ctx), id) })
			excluding, err := cache.New(top.Client(), "excluding", loader, cache.Policy{TTL: time.Hour, TrackDependencies: true})
			if err != nil {
				return "", err
			}
			return excluding.Get(ctx, 1)
		},
	}
	for operation, read := range reads {
		for _, warmed := range []string{"nowhere", "here", "elsewhere"} {
			for depth := range 2 {
				t.Run(fmt.Sprint(operation, "/", warmed, "/", depth), func(t *testing.T) {
					asJob(t, func(t *testing.T, w *world) {
						open := func() (in instance, middle names) {
							in = w.instance(tables.Shared())
							loader := cache.Single(func(ctx context.Context, _ int) (string, error) { return nameOf(ctx, in), nil })
							for level := range depth + 1 {
								var err error
								middle, err = cache.New(in.Client(), fmt.Sprint("middle ", level), loader, cache.Policy{TTL: time.Hour, TrackDependencies: true})
								must(t, err)
								loader = cache.Single(middle.Get)
							}
							return in, middle
						}
						in, middle := open()
						_, elsewhere := open()
						w.caches(in)
						if c := (map[string]names{"here": middle, "elsewhere": elsewhere})[warmed]; c != nil {
							w.counting(func() { _, _ = in.read(c) })
						}
						top, err := cache.New[int, string](in.Client(), "top", nil, cache.Policy{TTL: time.Hour})
						must(t, err)
						w.log.Freeze(true)
						w.rename("eve")

						if got, err := read(t.Context(), top, middle); got != "eve" || findings(in.Set) != "[]" {
							t.Errorf("got %q, %v, with the findings %s", got, err, findings(in.Set))
						}
						w.counting(func() { _, _ = in.read(middle) })
						if n := w.counting(func() { _, _ = in.read(middle) }); n != 0 {
							t.Errorf("another caller has made %d queries", n)
						}
					})
				})
			}
		}
	}
}

// An index trusts find for a row that still has the key, such as one that is only marked as deleted.
func TestWrap_AnIndexBypassesATrackedCacheAboveAFunction(t *testing.T) {
	asJob(t, func(t *testing.T, w *world) {
		set := w.newSet(cache.Config{})
		active := tables.Wrap(set, "active", func(_ context.Context, name string) (int64, error) {
			return w.where(func(u *user) bool { return u.Name == name && u.Team != 0 })[0].ID, nil
		}, anyUser)
		w.start(set)
		ids, err := cache.New(set.Client(), "ids", cache.Single(active), cache.Policy{TTL: time.Hour, TrackDependencies: true})
		must(t, err)
		users, err := cache.New(set.Client(), "users", cache.Single(w.byID), cache.Policy{TTL: time.Hour})
		must(t, err)
		byName, err := cache.NewIndex(users, "by name", ids.Get, func(u *user) string { return u.Name })
		must(t, err)
		w.counting(func() {
			_ = set.Read(t.Context(), succeeding(func(ctx context.Context) { _, _ = ids.Get(ctx, "ada") }))
		})

		w.log.Freeze(true)
		w.write(1, &user{ID: 1, Name: "ada"})
		w.write(2, &user{ID: 2, Team: 8, Name: "ada"})
		if u, err := byName.Get(t.Context(), "ada"); err != nil || u.ID != 2 || findings(set) != "[]" {
			t.Errorf("got %v, %v, with the findings %s", u, err, findings(set))
		}
	})
}

// The loaders held all of the MaxLoads, and their goroutines waited for one.
func TestWrap_GoroutinesOfLoadersWaitForNoSlot(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		set := w.newSet(cache.Config{MaxLoads: 1})
		get := wrapSlowQuery(set, time.Millisecond)
		w.start(set)
		loader := cache.Single(func(context.Context, int) (n int64, err error) {
			inGoroutine(func() { n, err = get() })
			return n, err
		})
		above, err := cache.New(set.Client(), "above", loader, cache.Policy{TTL: time.Hour})
		must(t, err)
		began := time.Now()
		if _, err := above.Get(t.Context(), 1); err != nil || time.Since(began) > 2*time.Millisecond {
			t.Errorf("got %v after %v", err, time.Since(began))
		}
	})
}
