package reading

import (
	"context"
	"testing"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/loading"
	"github.com/go-nearside/nearside/cache/internal/engine/tracking"
	. "github.com/go-nearside/nearside/cache/internal/enginetest"
)

func TestObserve_OnlyAReliableAnswerBecomesADependency(t *testing.T) {
	for name, test := range map[string]struct {
		change func(*Answer)
		want   bool
	}{
		"a hit":         {func(*Answer) {}, true},
		"a failure":     {func(a *Answer) { a.Err = ErrInjected }, false},
		"a stale value": {func(a *Answer) { a.Stale = true }, false},
		"a shadow load": {func(a *Answer) { a.Why = base.WhyShadow }, false},
		"an off load":   {func(a *Answer) { a.Why = base.WhyOff }, false},
		"a raw value":   {func(a *Answer) { a.unencoded = true }, false},
	} {
		Case(t, name, func(t *testing.T, w *World) {
			inner := newFixture(t, w)
			a := LocalAnswer(inner.Copy("k", "v"))
			test.change(&a)
			outer := inner.around(func(ctx context.Context) { inner.reader.Observe(ctx, new("k"), &a) })
			outer.get("p")
			Equal(t, "the outer entry is stored", outer.inRedis("p"), test.want)
		})
	}
}

func TestObserve_LoaderDependsOnAConfirmedAbsence(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		inner := newFixture(t, w)
		outer := inner.around(func(ctx context.Context) { inner.read(ctx, &Plan{}, "k") })
		outer.get("confirmed")
		Equal(t, "the outer entry is stored", outer.inRedis("confirmed"), true)
		inner.LeavePending("k")
		outer.get("unknown")
		Equal(t, "one whose inner read has failed is", outer.inRedis("unknown"), false)
	})
}

func TestMissing_IncludesARowThatMayBeAbsent(t *testing.T) {
	for err, want := range map[error]bool{nil: false, ErrInjected: false, base.ErrNotFound: true, base.PossiblyAbsent(ErrInjected): true} {
		Equal(t, "missing", (&Answer{Err: err}).Missing(), want)
	}
}

// family returns a cache whose loader reads the key "parent" for the key "child".
func family(t *testing.T, w *World, parent func(*Answer), options ...Option) (f *fixture) {
	loader := Loading(func(ctx context.Context, key string) (string, error) {
		if key == "child" {
			parent(f.read(ctx, f.plan(), "parent")[0].Result)
			return "v", nil
		}
		return w.Load(ctx, key)
	})
	f = newFixture(t, w, append([]Option{loader}, options...)...)
	return f
}

func TestLoadSeparately_ResultIsAsCompleteAsAnEntry(t *testing.T) {
	for _, text := range []string{"v|red", ""} {
		Run(t, func(t *testing.T, w *World) {
			var parent *Answer
			f := family(t, w, func(a *Answer) { parent = a }, Tagged, Lagging)
			f.Invalidate("parent")
			w.Sleep(2 * Lag)
			Is(t, f.Process.InvalidateTag("red"), nil)
			w.Write("parent", text)
			f.read(t.Context(), &Plan{Loader: f.Loader, Batch: true}, "child", "parent")

			Equal(t, "it has a digest and tags", parent.Row.Digest != 0 && tracking.OwnTags(parent.Tags) != nil, true)
			Equal(t, "its stamp", parent.stamp, f.Item("parent").Stamp)
			Equal(t, "it has a lag limit", parent.LagLimit != 0, text != "")
			Equal(t, "loads of the parent", w.Loads(), 2)
		})
	}
}

func TestLoadSeparately_KeyOfALoadWhoseLeaseIsLostIsNotLoadedAgain(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		var f *fixture
		f = newFixture(t, w, Loading(func(ctx context.Context, key string) (string, error) {
			f.Invalidate(key)
			Is(t, f.read(ctx, f.plan(), key)[0].Result.Err, base.ErrNested)
			return "v", nil
		}))
		f.is(f.get("k"), "v from loader, miss")
		Equal(t, "the lease of the inner read is in Redis", f.inRedis("k"), false)
	})
}

func TestBypass_PassesOnTheLagLimitOfItsLoader(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w, Loading(func(ctx context.Context, _ string) (string, error) {
			loading.Enclosing(ctx).InheritLagLimit(5)
			return "v", nil
		}))
		Equal(t, "the limit", f.getWith(Bypass(t.Context()), f.plan(), "k").LagLimit, 5)
	})
}

func TestAwait_FinishedWaitLeavesNoCycle(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		var loader *loading.Scope
		inner := newFixture(t, w, Loading(func(ctx context.Context, key string) (string, error) {
			loader = loading.Enclosing(ctx)
			return w.Load(ctx, key)
		}))
		_, release := inner.startHeld("k")
		defer release()

		gaveUp, cancel := context.WithCancel(t.Context())
		outer := inner.around(func(ctx context.Context) {
			ctx, stop := context.WithCancel(ctx)
			defer context.AfterFunc(gaveUp, stop)()
			inner.read(ctx, inner.plan(), "k")
			<-t.Context().Done()
		})
		ops := opsOf("p")
		Start(t, func() bool {
			outer.reader.Read(t.Context(), outer.plan(), ops)
			return true
		})
		mayWait := func() bool {
			w.Sleep(0)
			_, ok := loader.BeginWait(&ops[0].group.Group)
			return ok
		}
		Equal(t, "the inner loader may wait for the outer one", mayWait(), false)
		cancel()
		Equal(t, "it may once that has given up", mayWait(), true)
	})
}
