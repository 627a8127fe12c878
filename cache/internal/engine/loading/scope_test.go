package loading_test

import (
	"context"
	"testing"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/loading"
	. "github.com/go-nearside/nearside/cache/internal/enginetest"
	"github.com/go-nearside/nearside/internal/servertime"
)

func TestInheritLagLimit_ReachesTheNearestSharedLoad(t *testing.T) {
	inherits := func(limits ...servertime.Client) loading.Loader {
		return doing(func(ctx context.Context) {
			for _, limit := range limits {
				loading.Enclosing(ctx).InheritLagLimit(limit)
			}
		})
	}
	for name, option := range map[string]Option{"untracked": Stale, "tracked": Tracked} {
		Case(t, name, func(t *testing.T, w *World) {
			c := w.Cache(option)
			limitOf := func(loader loading.Loader) servertime.Client {
				out := load(t, t.Context(), c, loader, "outer")
				return out.At(0).LagLimit
			}
			Equal(t, "its own reads", limitOf(inherits(7, 5, 9)), 5)
			Equal(t, "those of a separate load", limitOf(doing(func(ctx context.Context) { inCaller(t, ctx, c, inherits(5), "k") })), 5)
			Equal(t, "those of a shared load", limitOf(doing(func(ctx context.Context) { load(t, ctx, c, inherits(5), "k") })), 0)
			Equal(t, "a failed load", limitOf(Batch(func(ctx context.Context, _ []base.Key) loading.Loaded {
				loading.Enclosing(ctx).InheritLagLimit(5)
				return loading.Loaded{Err: ErrInjected}
			})), 5)
		})
	}
}

func TestLoad_TrackedKeysHaveTheirOwnReads(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		c := w.Cache(Tracked)
		out := load(t, t.Context(), c, Func(func(ctx context.Context, key string) (string, error) {
			if key == "lagging" {
				loading.Enclosing(ctx).InheritLagLimit(5)
			}
			return "v", nil
		}), "lagging", "other")
		Equal(t, "the lag limits", [2]servertime.Client{out.At(0).LagLimit, out.At(1).LagLimit}, [2]servertime.Client{5, 0})
		Equal(t, "the recorders differ", out.At(0).Reads != out.At(1).Reads, true)

		records := func(ctx context.Context, c *Cache) (recorded bool) {
			inCaller(t, ctx, c, doing(func(ctx context.Context) { recorded = loading.RecorderOf(ctx) != nil }), "k")
			return recorded
		}
		Equal(t, "a tracked cache records", records(t.Context(), c), true)
		Equal(t, "it records under Bypass", records(Bypass(t.Context()), c), false)
		Equal(t, "another cache records", records(t.Context(), w.Cache()), false)
	})
}

func TestRecentlyInvalidated_IsReportedToTheCaller(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		Equal(t, "outside a loader", loading.RecentlyInvalidated(t.Context()), false)
		Equal(t, "under Bypass", loading.RecentlyInvalidated(Bypass(t.Context())), true)
		asks := doing(func(ctx context.Context) { Equal(t, "in a loader", loading.RecentlyInvalidated(ctx), false) })
		for _, c := range []*Cache{w.Cache(), w.Cache(Tracked)} {
			Equal(t, "a loader that asks", load(t, t.Context(), c, asks, "k").AskedRecent, true)
			Equal(t, "one that does not", load(t, t.Context(), c, c.Loader, "k").AskedRecent, false)
		}
	})
}

type tenantKey struct{}

func withTenant(s *Setup) {
	s.Values.BackgroundContext = func(ctx context.Context, key base.Key) context.Context {
		if *key.(*string) == "nil" {
			return nil
		}
		return context.WithValue(ctx, tenantKey{}, *key.(*string))
	}
}

func TestScope_KnowsWhetherItRunsInTheBackground(t *testing.T) {
	type state struct{ inAudit, lacksContext bool }
	for name, test := range map[string]struct {
		options             []Option
		background, repeats bool
		want                state
	}{
		"a miss":                   {},
		"a shadow load":            {repeats: true},
		"a refresh":                {background: true, want: state{lacksContext: true}},
		"an audit":                 {background: true, repeats: true, want: state{true, true}},
		"a refresh with a context": {options: []Option{withTenant}, background: true},
		"a refresh of a Fetch":     {options: []Option{WithoutLoader}, background: true},
	} {
		Case(t, name, func(t *testing.T, w *World) {
			c := w.Cache(test.options...)
			var got state
			nested := doing(func(ctx context.Context) {
				got = state{loading.Enclosing(ctx).InAudit(), loading.Enclosing(ctx).LacksContext()}
			})
			loader := doing(func(ctx context.Context) { load(t, ctx, c, nested, "inner") })
			g := newGroup(t, t.Context(), loader)
			if test.background {
				g = newBackgroundGroup(t, c, loader)
			}
			call := callOf("k")
			call.Repeats = test.repeats
			c.Runner.Load(g.Context, g, call)
			Equal(t, "a nested load", got, test.want)
		})
	}
}

func TestBackground_LoadsEachKeyWithItsContext(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		tenant := Loading(func(ctx context.Context, _ string) (string, error) {
			name, _ := ctx.Value(tenantKey{}).(string)
			return "of " + name, nil
		})
		c := w.Cache(tenant, withTenant)
		out := load(t, t.Context(), c, c.Runner.Background, "a", "b", "nil")
		Equal(t, "the rows", Text(out.At(0).Row)+", "+Text(out.At(1).Row), "of a, of b")
		Equal(t, "a nil context is an error", out.At(2).Err != nil, true)

		c = w.Cache(tenant)
		out = load(t, t.Context(), c, c.Runner.Background, "a")
		Equal(t, "without the hook", Text(out.At(0).Row), "of ")
		Equal(t, "without a loader", w.Cache(withTenant, WithoutLoader).Runner.Background, nil)
	})
}

func TestLoad_LoaderGetsTheValuesOfItsCaller(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		var got string
		ctx := context.WithValue(t.Context(), tenantKey{}, "tenant")
		load(t, ctx, w.Cache(), doing(func(ctx context.Context) { got, _ = ctx.Value(tenantKey{}).(string) }), "k")
		Equal(t, "the value", got, "tenant")
	})
}
