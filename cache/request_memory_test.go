package cache_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// Each call runs to completion, and again with a deadline that leaves work in the background.
func TestRequest_NotUsedAfterReturn(t *testing.T) {
	onBothTransports(t, func(t *testing.T, valved func(*setup)) {
		calls := map[string]func(context.Context, *instance, string){
			"Get":       func(ctx context.Context, i *instance, k string) { i.Get(ctx, k) },
			"GetMany":   func(ctx context.Context, i *instance, k string) { i.GetMany(ctx, []string{k, "other"}) },
			"GetCached": func(ctx context.Context, i *instance, k string) { i.GetCached(ctx, k) },
			"Set":       func(ctx context.Context, i *instance, k string) { i.Set(ctx, k, v1) },
			"Update": func(ctx context.Context, i *instance, k string) {
				i.Update(ctx, k, func(context.Context) (string, error) { return v1, nil })
			},
			"Invalidate":     func(ctx context.Context, i *instance, k string) { i.Invalidate(ctx, k) },
			"InvalidateAll":  func(ctx context.Context, i *instance, _ string) { i.InvalidateAll(ctx) },
			"InvalidateTags": func(ctx context.Context, i *instance, k string) { i.client.InvalidateTags(ctx, k) },
			"Publish":        func(ctx context.Context, i *instance, k string) { i.client.Bus().Publish(ctx, k, k) },
		}
		for name, call := range calls {
			t.Run(name, func(t *testing.T) {
				w := newWorld(t)
				proxy := redistest.NewProxy(t, w.server.Addr())
				i := w.instance(t, through(proxy), valved, withHeartbeat(slowHeartbeat), func(s *setup) {
					s.hooks.Tags = func(key, _ string) []string { return []string{key} }
				})
				i.awaitLive(t)
				i.valve.after(t, func(ctx context.Context, _ redis.Cmder) bool { return ctx.Value(t) != nil }) // like a tracing hook
				for _, timeout := range []time.Duration{10 * time.Millisecond, patience} {
					key := timeout.String()
					w.put(key, v1)
					if timeout < patience {
						proxy.Freeze(redistest.ToClient)
					}
					ctx, cancel := context.WithTimeout(t.Context(), timeout)
					request := redistest.NewRequest(t, ctx)
					call(request, i, request.Param(key))
					request.End()
					cancel()
					proxy.Thaw()
					i.client.Idle(t)
					if timeout == patience && slices.Contains([]string{"Get", "GetMany", "Set", "Update"}, name) {
						i.mustGetFrom(t, key, v1, cache.TierLocal)
					}
					i.mustGet(t, key, v1)
				}
			})
		}
	})
}

func TestRequest_LoadThatOutlivesItsCallerKeepsKeyAndValues(t *testing.T) {
	type tenantKey struct{}
	gate := newGate(t)
	i := newWorld(t).instance(t, func(s *setup) {
		s.loader = cache.Single(func(ctx context.Context, key string) (string, error) {
			err := gate.pass(ctx)
			return fmt.Sprint(ctx.Value(tenantKey{}), " ", key), err
		})
	})
	request := redistest.NewRequest(t, t.Context())
	ctx, cancel := context.WithCancel(context.WithValue(t.Context(), tenantKey{}, "acme"))
	first := i.startGet(ctx, request.Param("ada"))
	gate.await(t, "the load")
	second := i.startGet(t.Context(), "ada")
	eventually(t, "the second caller joins", func() bool { return i.Stats().Joined == 1 })
	cancel()
	receive(t, "the first caller", first)
	request.End()
	gate.open()
	receive(t, "the second caller", second).must(t, "acme ada")
}
