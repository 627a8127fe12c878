package engine

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine/auditing"
	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/reading"
	. "github.com/go-nearside/nearside/cache/internal/enginetest"
	"github.com/go-nearside/nearside/internal/barrier"
)

// fixture is an engine, with the harness's view of its tiers.
type fixture struct {
	*Cache
	t       *testing.T
	w       *World
	runtime *Runtime
	engine  *Engine
}

func newFixture(t *testing.T, w *World, options ...Option) *fixture {
	rt := new(Runtime)
	p := w.Process(Using(&rt.Client))
	rt.FindTiers = p.FindTiers
	rt.AuditSlots = auditing.NewSlots(p.Limiter, MaxLoads)
	first := &fixture{Cache: &Cache{Process: p}, t: t, w: w, runtime: rt}
	return first.sibling("c", options...)
}

// sibling returns another cache of the same process.
func (f *fixture) sibling(name string, options ...Option) *fixture {
	s := f.w.Setup(name, options...)
	e := New(f.runtime, s.Config, s.Loader, nil)
	return &fixture{Cache: f.Process.Adopt(e.Tiers, s.Loader), t: f.t, w: f.w, runtime: f.runtime, engine: e}
}

func (f *fixture) read(ctx context.Context, p *reading.Plan, key string) *reading.Answer {
	op := &reading.Op{Address: base.Address{Key: &key}}
	f.engine.Read(ctx, p, op)
	return op.Result
}

// get reads a key, and waits for the work that follows.
func (f *fixture) get(ctx context.Context, key string) *reading.Answer {
	defer synctest.Wait()
	return f.read(ctx, &reading.Plan{Loader: f.Loader}, key)
}

func TestModes_IndexFollowsItsRows(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		rows := newFixture(t, w)
		closed, index := rows.sibling("closed"), rows.sibling("index")
		modes := &rows.engine.Modes
		served, _ := rows.engine.LocalFor(t.Context())
		Equal(t, "the tier of a new cache", served, rows.Local)
		Equal(t, "the same mode is a change", modes.Set(base.RolloutOn), false)
		Equal(t, "another one is", modes.Set(base.RolloutShadow), true)

		modes.AddIndex(closed.engine)
		closed.engine.Stop()
		modes.AddIndex(index.engine)
		Equal(t, "indexes that are remembered", len(modes.indexes), 1)
		Equal(t, "the mode of a new index", index.Rollout(), base.RolloutOff)
		Equal(t, "it can be set", index.engine.Modes.Set(base.RolloutOn), false)
		modes.Set(base.RolloutOn)
		Equal(t, "its mode once the rows are on", index.Rollout(), base.RolloutOn)
	})
}

func TestRead_ReadOfTheSourceIsTheSameInEveryMode(t *testing.T) {
	for _, rollout := range []base.Rollout{base.RolloutOn, base.RolloutShadow, base.RolloutOff} {
		Run(t, func(t *testing.T, w *World) {
			f := newFixture(t, w)
			f.engine.Modes.Set(rollout)
			f.Copy("k", "cached")
			barred := barrier.With(t.Context(), time.Now().Add(time.Hour))

			direct := &reading.Plan{Purpose: reading.Direct, Loader: f.Loader, LoadedAfter: f.Now()}
			Equal(t, "a direct read", f.read(t.Context(), direct, "k").Why, base.WhyDirect)
			Equal(t, "a read before a barrier", f.get(barred, "k").Why, base.WhyDirect)
			Equal(t, "one without a loader has a value", f.read(barred, &reading.Plan{}, "k").Err == nil, rollout == base.RolloutOn)
		})
	}
}

func TestRead_AuthoritativeCacheIgnoresBypass(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w, Authoritative)
		f.Put("k", "v")
		Equal(t, "the value", Text(f.get(Bypass(t.Context()), "k").Row), "v")
	})
}

func TestRead_AuditsOnlyTheHitsOfReadsWithALoader(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w, func(s *Setup) { s.Policy.AuditRate = 1 })
		f.Put("k", "v")
		f.read(t.Context(), &reading.Plan{}, "k")
		synctest.Wait()
		Equal(t, "loads after GetCached", w.Loads(), 0)
		f.get(t.Context(), "k")
		Equal(t, "loads after Get", w.Loads(), 1)
	})
}

func TestShadow_ReturnsALoadAndStillFillsTheTiers(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		inner := newFixture(t, w)
		inner.engine.Modes.Set(base.RolloutShadow)
		p := &reading.Plan{Loader: inner.Loader}
		outer := inner.sibling("outer", Loading(func(ctx context.Context, _ string) (string, error) {
			a := inner.read(ctx, p, "k")
			Equal(t, "the reason", a.Why, base.WhyShadow)
			return "of " + Text(a.Row), nil
		}), Tracked)

		w.Write("k", "v")
		for loads, page := range []string{"after a miss", "after a hit"} {
			outer.get(t.Context(), page)
			Equal(t, "loads", w.Loads(), 1+loads)
			Equal(t, "the inner entry", inner.Stored("k"), "v")
			Equal(t, "the outer entry depends on it", len(outer.engine.Inspector.Inspect(t.Context(), page, page).Store.Dependencies), 1)
			Equal(t, "the purpose of the plan", p.Purpose, reading.Ordinary)
		}
	})
}

// The entry may have been loaded by another process since the call began.
func TestShadow_NeverReturnsAHit(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w, WithoutLocal)
		f.engine.Modes.Set(base.RolloutShadow)
		w.Write("k", "loaded")
		f.Spy().Before("Read", func() {
			time.Sleep(time.Second)
			w.Cache().Put("k", "cached")
		})
		Equal(t, "the value", Text(f.get(t.Context(), "k").Row), "loaded")
	})
}
