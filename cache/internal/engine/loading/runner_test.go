package loading_test

import (
	"context"
	"fmt"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/loading"
	. "github.com/go-nearside/nearside/cache/internal/enginetest"
	"github.com/go-nearside/nearside/cache/internal/mode"
)

func TestLoad_EndsTheLoadersContext(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		c := w.Cache()
		var inside context.Context
		running := mode.Loaders.Load()
		loader := doing(func(ctx context.Context) {
			inside = ctx
			Equal(t, "running loaders", mode.Loaders.Load(), running+1)
		})

		load(t, t.Context(), c, loader, "k")
		Is(t, inside.Err(), context.Canceled)
		synctest.Wait()
		inCaller(t, t.Context(), c, loader, "k")
		Is(t, inside.Err(), context.Canceled)
		Equal(t, "running loaders afterwards", mode.Loaders.Load(), running)
	})
}

func TestLoad_LoaderThatIgnoresItsContextKeepsOnlyItsSlot(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		c := w.Cache()
		h := hold(t, t.Context(), c, "k")
		w.Sleep(LoadTimeout)
		Equal(t, "the load has timed out", loading.TimedOut(h.call.Result().Err), true)
		Equal(t, "slots in use", c.Client.Limiter.Running(), 1)
		h.finish()
		Equal(t, "slots in use after its return", c.Client.Limiter.Running(), 0)
	})
}

func TestLoad_FreesItsSlotIfTheClientIsClosed(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		c := w.Cache()
		c.Process.Close()
		Is(t, load(t, t.Context(), c, c.Loader, "k").Err, base.ErrClosed)
		Equal(t, "loads", w.Loads(), 0)
		Equal(t, "slots in use", c.Client.Limiter.Running(), 0)
	})
}

func TestLoad_ReportsAGoexit(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		out := load(t, t.Context(), w.Cache(), doing(func(context.Context) { runtime.Goexit() }), "k")
		Equal(t, "the error is a panic", base.IsPanic(out.Err), true)
	})
}

func TestLoad_CountsKeysByTheirCause(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		c := w.Cache()
		load(t, t.Context(), c, c.Loader, "a")
		refresh := newBackgroundGroup(t, c, c.Loader)
		c.Runner.Load(refresh.Context, refresh, callOf("a", "b"))
		audit, call := newBackgroundGroup(t, c, c.Loader), callOf("a", "b", "c", "d")
		call.Repeats = true
		c.Runner.Load(audit.Context, audit, call)

		Equal(t, "calls", c.Counters.LoaderCalls.Load(), 3)
		Equal(t, "keys", c.Counters.Loads.Load(), 7)
		Equal(t, "awaited keys", c.Counters.Awaited.Load(), 1)
		Equal(t, "audited keys", c.Counters.AuditLoads.Load(), 4)
	})
}

func TestLoad_RecordsItsDuration(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		c := w.Cache()
		slow := func(d time.Duration, next loading.Loader) loading.Loader {
			return Batch(func(ctx context.Context, keys []base.Key) loading.Loaded {
				time.Sleep(d)
				return next.Load(ctx, keys)
			})
		}
		load(t, t.Context(), c, slow(100*time.Millisecond, c.Loader), "k")
		// Neither of these says how long another process will need.
		load(t, t.Context(), c, slow(time.Second, failing(base.ErrCodec)), "k")
		inCaller(t, t.Context(), c, slow(time.Second, c.Loader), "k")

		Equal(t, "the hedge delay", c.Runner.History.HedgeDelay(), time.Second)
		points := c.Process.Recorded.Points(t)
		Equal(t, "successful loads", points["nearside.cache.load.duration{nearside.cache.name=c}"], 2)
		Equal(t, "failed loads", points["nearside.cache.load.duration{error.type=codec,nearside.cache.name=c}"], 1)
	})
}

func TestStartSpan_NamesTheCauseOfALoad(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		c := w.Cache()
		_, span := c.Runner.StartSpan(newGroup(t, c.Process.Traced(), c.Loader), base.WhyMiss, 2)
		span.End("")
		_, span = c.Runner.StartSpan(newBackgroundGroup(t, c, c.Loader), base.WhyRefresh, 1)
		span.End("")
		Equal(t, "the spans", c.Process.Spans(), "cache.load{cache.name=c keys=2 why=miss} cache.refresh{cache.name=c keys=1 why=refresh}")
	})
}

func TestLoad_WarnsOnceOfForeignKeys(t *testing.T) {
	foreign := Batch(func(_ context.Context, keys []base.Key) loading.Loaded {
		return loading.Loaded{Results: []loading.Result{{Err: base.ErrNotFound}}, Foreign: 2}
	})
	Run(t, func(t *testing.T, w *World) {
		c := w.Cache(Tracked) // it calls the loader once per key
		for calls := range uint64(2) {
			load(t, t.Context(), c, foreign, "a", "b")
			Equal(t, "foreign keys", c.Counters.ForeignRows.Load(), 4+4*calls)
			Equal(t, "warnings", c.Process.Logs.Count("keys that were not requested"), 1)
		}
	})
}

func TestLoad_WarnsOfAStallOnlyInATransaction(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		slow := doing(func(context.Context) { time.Sleep(2 * time.Second) })
		warnings := func(c *Cache) int {
			w.Sleep(2 * time.Second)
			return c.Process.Logs.Count("a load inside InTx has stalled")
		}
		c := w.Cache()
		load(t, t.Context(), c, slow, "k")
		load(t, InTx(t.Context()), c, c.Loader, "k")
		Equal(t, "a slow load outside, and a fast one inside", warnings(c), 0)
		load(t, InTx(t.Context()), c, slow, "k")
		Equal(t, "a slow load inside", warnings(c), 1)
		inCaller(t, InTx(t.Context()), c, slow, "k")
		Equal(t, "another one", warnings(c), 1)
	})
}

func TestLoadInCaller_LimitsTheNesting(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		c := w.Cache()
		depth := 0
		var loader loading.Loader
		loader = Batch(func(ctx context.Context, _ []base.Key) loading.Loaded {
			depth++
			return inCaller(t, ctx, c, loader, fmt.Sprint(depth))
		})
		Equal(t, "the chain has failed", inCaller(t, t.Context(), c, loader, "k").Err != nil, true)
		Equal(t, "loads", depth, loading.MaxDepth+1)
	})
}

func TestSettle_CountsAbsencesAsAnswers(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		c := w.Cache()
		out := loading.Loaded{Results: []loading.Result{{Row: NewRow("k", "v")}, {Err: fmt.Errorf("row: %w", base.ErrNotFound)}, {Err: ErrInjected}}}
		for i, want := range []error{nil, base.ErrNotFound, ErrInjected} {
			Equal(t, "the error", c.Runner.Settle(&out, i).Err, want)
		}
		Equal(t, "answers", c.Counters.Loaded.Load(), 2)
		Equal(t, "errors", c.Counters.LoadErrors.Load(), 1)
	})
}

func TestGroup_LastWaiterCancelsTheLoad(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		ctx, session := InSession(t.Context())
		g := newGroup(t, ctx, nil)
		Equal(t, "the session", g.Session, session)
		Equal(t, "a second waiter has joined", g.Join(), true)
		g.Leave()
		Is(t, g.Context.Err(), nil)
		g.Leave()
		Is(t, g.Context.Err(), context.Canceled)
		Equal(t, "a late waiter has joined", g.Join(), false)
	})
}

func TestEndBackground_FreesTheSlotOnce(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		c := w.Cache()
		unused, used := newBackgroundGroup(t, c, c.Loader), newBackgroundGroup(t, c, c.Loader)
		c.Runner.Load(used.Context, used, callOf("k"))
		synctest.Wait()
		used.EndBackground()
		Equal(t, "slots in use", c.Client.Limiter.Running(), 1)
		Is(t, unused.Context.Err(), nil)
		unused.EndBackground()
		Equal(t, "slots in use at the end", c.Client.Limiter.Running(), 0)
		Is(t, unused.Context.Err(), context.Canceled)
	})
}
