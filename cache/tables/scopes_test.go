package tables_test

import (
	"context"
	"maps"
	"net/http"
	"net/http/httptest"
	"runtime/pprof"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/cachetest"
	"github.com/go-nearside/nearside/cache/internal/caller"
)

// A caller that the library did not know got cached rows, so most of 100 sequential increments were lost.
func TestWrap_ACallerThatIsNotAReaderLosesNoUpdate(t *testing.T) {
	type work = func(context.Context)
	afterwards := func(method string) func(instance, work) {
		return func(in instance, f work) {
			in.serve(method, handle(func(ctx context.Context) {
				go func() {
					time.Sleep(time.Second)
					f(ctx)
				}()
			}))
		}
	}
	abandoned := func(status int) func(instance, work) {
		return func(in instance, f work) {
			in.serve("PUT", func(w http.ResponseWriter, r *http.Request) {
				go func() {
					time.Sleep(2 * time.Second)
					f(r.Context())
				}()
				time.Sleep(time.Second)
				w.WriteHeader(status)
			})
		}
	}
	inGet := func(f func(context.Context, instance, work)) func(instance, work) {
		return func(in instance, save work) { in.serve("GET", handle(func(ctx context.Context) { f(ctx, in, save) })) }
	}
	callers := map[string]func(instance, work){
		"a job":                     func(_ instance, f work) { f(context.Background()) },
		"a goroutine after a POST":  afterwards("POST"),
		"a goroutine after a GET":   afterwards("GET"),
		"abandoned with status 500": abandoned(500),
		"abandoned with status 503": abandoned(503),
		"a Read after its POST": func(in instance, f work) {
			afterwards("POST")(in, func(ctx context.Context) { _ = in.Read(ctx, succeeding(f)) })
		},
		"a WebSocket": func(in instance, f work) {
			r := httptest.NewRequest("GET", "/", nil)
			r.Header.Set("Upgrade", "h2c, WebSocket")
			in.Middleware(handle(f)).ServeHTTP(httptest.NewRecorder(), r)
		},
		"a Write with the context of a GET": inGet(func(ctx context.Context, in instance, f work) {
			_ = in.Write(ctx, succeeding(func(context.Context) { f(ctx) }))
		}),
		"the same with other labels": inGet(func(ctx context.Context, in instance, f work) {
			_ = in.Write(ctx, succeeding(func(context.Context) { pprof.Do(ctx, pprof.Labels("step", "save"), f) }))
		}),
		"a goroutine after a Write in a GET": inGet(func(ctx context.Context, in instance, f work) {
			var outliving sync.WaitGroup
			defer outliving.Wait()
			written := make(chan struct{})
			defer close(written)
			_ = in.Write(ctx, succeeding(func(context.Context) {
				outliving.Go(func() {
					<-written
					f(ctx)
				})
			}))
		}),
		"a Read in a Write with other labels": inGet(func(ctx context.Context, in instance, f work) {
			read := func(ctx context.Context) { _ = in.Read(ctx, succeeding(f)) }
			_ = in.Write(ctx, succeeding(func(context.Context) { pprof.Do(ctx, pprof.Labels("step", "save"), read) }))
		}),
		"a worker of a GET during a Write": inGet(func(ctx context.Context, in instance, f work) {
			var worker sync.WaitGroup
			writing := make(chan struct{})
			worker.Go(func() {
				<-writing
				f(ctx)
			})
			_ = in.Read(ctx, func(ctx context.Context) error {
				return in.Write(ctx, succeeding(func(context.Context) {
					close(writing)
					worker.Wait()
				}))
			})
		}),
	}
	ways := maps.Clone(waysToCall)
	ways["through a tracked cache"] = func(ctx context.Context, in instance) string {
		name, _ := in.tracked.Get(ctx, 1)
		return name
	}
	ways["through a batch of that cache"] = func(ctx context.Context, in instance) string {
		names, _ := in.tracked.GetMany(ctx, []int{1})
		return names[1]
	}
	for name, run := range callers {
		for way, call := range ways {
			t.Run(name+" "+way, func(t *testing.T) {
				asJob(t, func(t *testing.T, w *world) {
					in := w.instance()
					w.caches(in)
					in.tracked = in.track(t)
					w.counting(func() { in.serve("GET", handle(func(ctx context.Context) { call(ctx, in) })) })
					w.log.Freeze(true)
					saved := make(chan string, 1)
					run(in, func(ctx context.Context) {
						for range 3 {
							w.rename(call(ctx, in) + "+")
						}
						saved <- call(ctx, in)
					})
					if got := <-saved; got != "ada+++" {
						t.Errorf("got %q", got)
					}
				})
			})
		}
	}
}

func succeeding(f func(context.Context)) func(context.Context) error {
	return func(ctx context.Context) error {
		f(ctx)
		return nil
	}
}

func TestRead_ServesEveryWayToCall(t *testing.T) {
	for way, call := range waysToCall {
		t.Run(way, func(t *testing.T) {
			asJob(t, func(t *testing.T, w *world) {
				in := w.instance()
				w.caches(in)
				if n := w.counting(func() { _ = in.Read(t.Context(), succeeding(func(ctx context.Context) { call(ctx, in) })) }); n != 0 {
					t.Errorf("%d queries", n)
				}
			})
		})
	}
}

func TestRead_CostsOnlyAQueryOnceOtherLabelsAreSet(t *testing.T) {
	asJob(t, func(t *testing.T, w *world) {
		in := w.instance()
		w.caches(in)
		in.serve("GET", handle(func(ctx context.Context) {
			pprof.Do(ctx, pprof.Labels("step", "read"), func(ctx context.Context) {
				with := w.counting(func() { nameOf(ctx, in) })
				without := w.counting(func() { nameOf(context.Background(), in) })
				if with != 0 || without != 1 {
					t.Errorf("%d queries with the context, and %d without", with, without)
				}
			})
		}))
	})
}

// Such a loader got a cached result, and kept it for the TTL of its own cache.
func TestRead_DoesNotServeALoaderThatHasItsContextAndOtherLabels(t *testing.T) {
	for _, tracked := range []bool{false, true} {
		asJob(t, func(t *testing.T, w *world) {
			in := w.outdated()
			above, err := cache.New[int, string](in.Client(), "above", nil, cache.Policy{TTL: time.Hour, TrackDependencies: tracked})
			must(t, err)
			in.serve("GET", handle(func(request context.Context) {
				load := func(context.Context) (name string, _ error) {
					pprof.Do(request, pprof.Labels("step", "load"), func(ctx context.Context) { name = nameOf(ctx, in) })
					return name, nil
				}
				fetched, _ := above.Fetch(request, 1, load)
				updated, _ := above.Update(request, 2, load)
				if afterwards, _ := load(request); fetched != "eve" || updated != "eve" || afterwards != "ada" {
					t.Errorf("tracked = %t: got %q and %q, and then %q outside the loader", tracked, fetched, updated, afterwards)
				}
			}))
		})
	}
}

func TestRead_ServesCallsWithOtherLabelsAgainAfterAnAbandonedLoad(t *testing.T) {
	asJob(t, func(t *testing.T, w *world) {
		in := w.instance()
		w.caches(in)
		slow, err := cache.New(in.Client(), "slow", cache.Single(func(context.Context, int) (int, error) {
			time.Sleep(2 * time.Second)
			return 1, nil
		}), cache.Policy{TTL: time.Hour})
		must(t, err)
		in.serve("GET", handle(func(ctx context.Context) {
			_ = in.Read(ctx, func(ctx context.Context) error {
				ctx, cancel := context.WithTimeout(ctx, time.Second)
				defer cancel()
				_, err := slow.Get(ctx, 1)
				return err
			})
			time.Sleep(2 * time.Second)
			pprof.Do(ctx, pprof.Labels("step", "read"), func(ctx context.Context) {
				if n := w.counting(func() { nameOf(ctx, in) }); n != 0 {
					t.Errorf("%d queries", n)
				}
			})
		}))
	})
}

func TestWrite_BypassesATrackedCacheAboveAFunction(t *testing.T) {
	asJob(t, func(t *testing.T, w *world) {
		in := w.instance()
		above := in.track(t)
		w.counting(func() { _, _ = in.read(above) })
		in.serve("POST", handle(func(ctx context.Context) {
			for i, ctx := range []context.Context{ctx, context.Background()} {
				want := strings.Repeat("eve", i+1)
				w.log.Freeze(true)
				w.rename(want)
				if got, err := above.Get(ctx, 1); got != want {
					t.Errorf("got %q, %v, want %q", got, err, want)
				}
			}
			w.log.Freeze(false)
		}))
	})
}

func TestCheck_ReportsAFunctionThatNoReaderCalls(t *testing.T) {
	for name, run := range map[string]func(instance, func()){"jobs": func(_ instance, f func()) { f() }, "POST": func(in instance, f func()) { in.post(f) }} {
		t.Run(name, func(t *testing.T) {
			asJob(t, func(t *testing.T, w *world) {
				in := w.instance()
				often := func() {
					for range 1000 {
						nameOf(context.Background(), in)
					}
				}
				run(in, often)
				if got := findings(in.Set); !strings.Contains(got, `"by id" is called often, but never by a request or job that only reads`) {
					t.Errorf("got %s", got)
				}
				in.name()
				run(in, often)
				if got := findings(in.Set); got != "[]" {
					t.Errorf("after a GET: %s", got)
				}
			})
		})
	}
}

func TestCheck_ReportsATrackedCacheThatNoReaderCalls(t *testing.T) {
	asJob(t, func(t *testing.T, w *world) {
		in := w.instance()
		above := in.track(t)
		for range 1000 {
			_, _ = above.Get(t.Context(), 1)
		}
		if got := findings(in.Set); !strings.Contains(got, `"above" is called often, but never by a request or job that only reads`) {
			t.Errorf("got %s", got)
		}
		w.counting(func() { _, _ = in.read(above) })
		if n := w.counting(func() { _, _ = in.read(above) }); n != 0 || findings(in.Set) != "[]" {
			t.Errorf("a reader has made %d queries, with the findings %s", n, findings(in.Set))
		}
	})
}

func TestRead_DoesNotServeAnUntrackedReadOfALoader(t *testing.T) {
	asJob(t, func(t *testing.T, w *world) {
		in := w.outdated()
		load := func(ctx context.Context) (name string, err error) {
			err = in.Read(cache.Untracked(ctx), succeeding(func(ctx context.Context) { name = nameOf(ctx, in) }))
			return name, err
		}
		if got, err := in.track(t).Fetch(t.Context(), 1, load); got != "eve" {
			t.Errorf("got %q, %v", got, err)
		}
	})
}

// A Write that ended between two checks of the caller left a read without a result.
func TestRead_ATrackedCacheAnswersWhileItsReaderWrites(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		in := w.instance()
		above := in.track(t)
		w.counting(func() { _, _ = above.Get(t.Context(), 1) })
		var done atomic.Bool
		var writer sync.WaitGroup
		defer writer.Wait()
		defer done.Store(true)
		writer.Go(func() {
			for !done.Load() {
				caller.Run(t.Context(), caller.Writer, func(context.Context) {})
			}
		})
		for range 20000 {
			if got, err := above.Get(t.Context(), 1); got != "ada" {
				t.Fatalf("got %q, %v", got, err)
			}
		}
	})
}

func TestRead_ServesALoaderThatTracksAnIndex(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		in := w.instance()
		find := func(context.Context, string) (int, error) { return 1, nil }
		byName, err := cache.NewIndex(in.track(t), "by name", find, func(name string) string { return name })
		must(t, err)
		outer, err := cache.New(in.Client(), "outer", cache.Single(byName.Get), cache.Policy{TTL: time.Hour, TrackDependencies: true})
		must(t, err)
		get := func() { _, _ = outer.Get(t.Context(), "ada") }
		for range 3 {
			w.counting(get)
		}
		if n := w.counting(get); n != 0 {
			t.Errorf("%d queries", n)
		}
	})
}

func TestShadow_FillsATrackedCacheForACallerWithoutAScope(t *testing.T) {
	asJob(t, func(t *testing.T, w *world) {
		in := w.instance()
		above := in.track(t)
		for _, c := range in.Client().Caches() {
			must(t, c.SetMode(cache.ModeShadow))
		}
		for id := range 3 {
			w.counting(func() { _, _ = above.Get(t.Context(), id) })
		}
		if compared := cachetest.Verify(t, in.Client()); compared != 4 {
			t.Errorf("%d results are cached", compared)
		}
		if n := w.counting(func() { _, _ = above.Get(t.Context(), 1) }); n != 1 {
			t.Errorf("a hit has cost %d queries", n)
		}
		w.log.Freeze(true)
		w.rename("eve")
		if got, err := above.Get(t.Context(), 1); got != "eve" {
			t.Errorf("got %q, %v", got, err)
		}
	})
}

func TestShadow_FillsTheCacheForACallerWithoutAScope(t *testing.T) {
	asJob(t, func(t *testing.T, w *world) {
		in := w.instance()
		for _, c := range in.Client().Caches() {
			must(t, c.SetMode(cache.ModeShadow))
		}
		w.counting(func() { nameOf(t.Context(), in) })
		if compared := cachetest.Verify(t, in.Client()); compared != 1 {
			t.Errorf("%d results are cached", compared)
		}
		w.log.Freeze(true)
		w.rename("eve")
		if got := nameOf(t.Context(), in); got != "eve" {
			t.Errorf("got %q", got)
		}
	})
}

func TestShadow_NeitherFailsJobsNorTakesThemForReaders(t *testing.T) {
	asJob(t, func(t *testing.T, w *world) {
		set := w.newSet(cache.Config{MaxLoads: 2})
		get := wrapSlowQuery(set, time.Second)
		w.start(set)
		must(t, set.Client().Caches()[0].SetMode(cache.ModeShadow))
		_, _ = get()
		var jobs sync.WaitGroup
		for range 1000 {
			jobs.Go(func() {
				if _, err := get(); err != nil {
					t.Error(err)
				}
			})
		}
		jobs.Wait()
		if got := findings(set); !strings.Contains(got, "never by a request or job that only reads") {
			t.Errorf("got %s", got)
		}
	})
}

func TestShadow_ATrackedEntryIsStoredOnlyIfTheAuditedResultIsCurrent(t *testing.T) {
	for name, want := range map[string]error{"ada": nil, "eve": cache.ErrNotCached} {
		inWorld(t, func(t *testing.T, w *world) {
			in := w.instance()
			w.caches(in)
			must(t, in.Client().Caches()[0].SetMode(cache.ModeShadow))
			w.log.Freeze(true)
			w.rename(name)
			above := in.track(t)
			got, _ := above.Get(t.Context(), 1)
			synctest.Wait()
			if _, err := above.GetCached(t.Context(), 1); got != name || err != want {
				t.Errorf("got %q, and then %v", got, err)
			}
		})
	}
}
