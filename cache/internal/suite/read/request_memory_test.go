package read

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// Each call runs to completion, and again with a deadline that leaves work in the background.
func TestRequest_NotUsedAfterReturn(t *testing.T) {
	OnBothTransports(t, func(t *testing.T, valved func(*Setup)) {
		calls := map[string]func(context.Context, *Instance, string){
			"Get":       func(ctx context.Context, i *Instance, k string) { i.Get(ctx, k) },
			"GetMany":   func(ctx context.Context, i *Instance, k string) { i.GetMany(ctx, []string{k, "other"}) },
			"GetCached": func(ctx context.Context, i *Instance, k string) { i.GetCached(ctx, k) },
			"Set":       func(ctx context.Context, i *Instance, k string) { i.Set(ctx, k, V1) },
			"Update": func(ctx context.Context, i *Instance, k string) {
				i.Update(ctx, k, func(context.Context) (string, error) { return V1, nil })
			},
			"Invalidate":     func(ctx context.Context, i *Instance, k string) { i.Invalidate(ctx, k) },
			"InvalidateAll":  func(ctx context.Context, i *Instance, _ string) { i.InvalidateAll(ctx) },
			"InvalidateTags": func(ctx context.Context, i *Instance, k string) { i.Client.InvalidateTags(ctx, k) },
			"Publish":        func(ctx context.Context, i *Instance, k string) { i.Client.Bus().Publish(ctx, k, k) },
		}
		for name, call := range calls {
			t.Run(name, func(t *testing.T) {
				w := NewWorld(t)
				proxy := redistest.NewProxy(t, w.Server.Addr())
				i := w.Instance(t, Through(proxy), valved, WithHeartbeat(SlowHeartbeat), func(s *Setup) {
					s.Hooks.Tags = func(key, _ string) []string { return []string{key} }
				})
				i.AwaitLive(t)
				i.Valve.After(t, func(ctx context.Context, _ redis.Cmder) bool { return ctx.Value(t) != nil }) // like a tracing hook
				for _, timeout := range []time.Duration{10 * time.Millisecond, Patience} {
					key := timeout.String()
					w.Put(key, V1)
					if timeout < Patience {
						proxy.Freeze(redistest.ToClient)
					}
					ctx, cancel := context.WithTimeout(t.Context(), timeout)
					request := redistest.NewRequest(t, ctx)
					call(request, i, request.Param(key))
					request.End()
					cancel()
					proxy.Thaw()
					AwaitIdle(t, i.Client)
					if timeout == Patience && slices.Contains([]string{"Get", "GetMany", "Set", "Update"}, name) {
						i.MustGetFrom(t, key, V1, cache.TierLocal)
					}
					i.MustGet(t, key, V1)
				}
			})
		}
	})
}

func TestRequest_LoadThatOutlivesItsCallerKeepsKeyAndValues(t *testing.T) {
	type tenantKey struct{}
	gate := NewGate(t)
	i := NewWorld(t).Instance(t, func(s *Setup) {
		s.Loader = cache.Single(func(ctx context.Context, key string) (string, error) {
			err := gate.Pass(ctx)
			return fmt.Sprint(ctx.Value(tenantKey{}), " ", key), err
		})
	})
	i.Client.AllowContextKey(tenantKey{})
	request := redistest.NewRequest(t, t.Context())
	ctx, cancel := context.WithCancel(context.WithValue(t.Context(), tenantKey{}, "acme"))
	first := i.StartGet(ctx, request.Param("ada"))
	gate.Await(t, "the load")
	second := i.StartGet(t.Context(), "ada")
	Eventually(t, "the second caller joins", func() bool { return i.Stats().Joined == 1 })
	cancel()
	Receive(t, "the first caller", first)
	request.End()
	gate.Open()
	Receive(t, "the second caller", second).Must(t, "acme ada")
}
