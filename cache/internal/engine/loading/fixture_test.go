package loading_test

import (
	"context"
	"testing"

	"go.opentelemetry.io/otel/trace"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/loading"
	. "github.com/go-nearside/nearside/cache/internal/enginetest"
	"github.com/go-nearside/nearside/cache/internal/lookups"
	"github.com/go-nearside/nearside/cache/internal/mode"
)

// newGroup returns the group of a call with ctx.
func newGroup(t *testing.T, ctx context.Context, loader loading.Loader) *loading.Group {
	g := new(loading.Group)
	g.Open()
	g.Begin(ctx, loader)
	t.Cleanup(g.Values.Release)
	return g
}

// newBackgroundGroup returns the group of a refresh or an audit.
func newBackgroundGroup(t *testing.T, c *Cache, loader loading.Loader) *loading.Group {
	Equal(t, "a slot is free", c.Client.Limiter.TryAcquire(), true)
	g := new(loading.Group)
	g.OpenBackground(trace.SpanContextFromContext(c.Process.Traced()), c.Client.Limiter.Release)
	g.Begin(t.Context(), loader)
	t.Cleanup(g.Values.Release)
	return g
}

func callOf(keys ...string) loading.Call { return loading.Call{Keys: Keys(keys...), Mode: mode.Nested} }

// load makes a shared load.
func load(t *testing.T, ctx context.Context, c *Cache, loader loading.Loader, keys ...string) loading.Loaded {
	g := newGroup(t, ctx, loader)
	return c.Runner.Load(g.Context, g, callOf(keys...))
}

// inCaller makes a load that is not shared.
func inCaller(t *testing.T, ctx context.Context, c *Cache, loader loading.Loader, keys ...string) loading.Loaded {
	out, err := c.Runner.LoadInCaller(ctx, loader, Keys(keys...), lookups.Shared)
	Is(t, err, nil)
	return out
}

// doing returns a loader that calls f for each key, and finds a row.
func doing(f func(ctx context.Context)) loading.Loader {
	return Func(func(ctx context.Context, _ string) (string, error) {
		f(ctx)
		return "v", nil
	})
}

// failing returns a loader that fails as a whole.
func failing(err error) loading.Loader {
	return Batch(func(context.Context, []base.Key) loading.Loaded { return loading.Loaded{Err: err} })
}

// held is a shared load whose loader is blocked.
type held struct {
	*loading.Group
	ctx     context.Context // of the loader
	scope   *loading.Scope
	release chan struct{}
	call    *Running[loading.Loaded]
}

func hold(t *testing.T, ctx context.Context, c *Cache, keys ...string) *held {
	h := &held{release: make(chan struct{})}
	h.Group = newGroup(t, ctx, doing(func(ctx context.Context) {
		h.ctx = ctx
		h.scope = loading.Enclosing(ctx)
		select {
		case <-h.release:
		case <-t.Context().Done():
		}
	}))
	h.call = Start(t, func() loading.Loaded { return c.Runner.Load(h.Context, h.Group, callOf(keys...)) })
	return h
}

// finish lets the loader return.
func (h *held) finish() loading.Loaded {
	close(h.release)
	return h.call.Result()
}

// fillSlots takes all free load slots.
func fillSlots(c *Cache) {
	for c.Client.Limiter.TryAcquire() {
	}
}
