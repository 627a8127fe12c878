package load

import (
	"context"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/internal/engine/loading"
	. "github.com/go-nearside/nearside/cache/internal/suite"
)

// newChain returns a cache in which key n is loaded from key n-1.
func newChain(t *testing.T) (chain *cache.Cache[int, int]) {
	chain = MustNew(t, OpenLocal(t), "chain", cache.Single(func(ctx context.Context, n int) (int, error) {
		if ctx.Value(tenantKey{}) != "acme" {
			t.Errorf("level %d has lost the caller's value", n)
		}
		if n == 0 {
			return 0, nil
		}
		below, err := chain.Get(ctx, n-1)
		return below + 1, err
	}), cache.Policy{TTL: time.Hour, LoadTimeout: time.Hour})
	return chain
}

// TestNested_DeepLoadsDoNotSearchEveryContext checks that a context lookup costs the same at every level. Passing it
// through all enclosing loads would take quadratic time.
func TestNested_DeepLoadsDoNotSearchEveryContext(t *testing.T) {
	const levels = 500
	for name, enter := range map[string]func(context.Context) context.Context{"cached": context.WithoutCancel, "bypassed": cache.Bypass} {
		ctx := &countingContext{Context: context.WithValue(t.Context(), tenantKey{}, "acme")}
		if got := Must(newChain(t).Get(enter(ctx), levels)); got != levels || ctx.lookups.Load() > 20 {
			t.Errorf("%s: got %d after %d lookups of the tenant in the caller's context", name, got, ctx.lookups.Load())
		}
	}
}

func TestNested_DepthIsLimited_Long(t *testing.T) {
	ctx := context.WithValue(t.Context(), tenantKey{}, "acme")
	for _, ctx := range []context.Context{ctx, cache.Bypass(ctx)} {
		chain := newChain(t)
		_, err := chain.Get(ctx, loading.MaxDepth+1)
		MustRefuse(t, err)
		if len(err.Error()) > 200 {
			t.Errorf("the error has %d bytes", len(err.Error()))
		}
		if got := Must(chain.Get(ctx, loading.MaxDepth)); got != loading.MaxDepth {
			t.Errorf("got %d", got)
		}
	}
}
