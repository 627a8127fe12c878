package read

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// A refresh or an audit has no caller's context, and neither have the loads that its loader starts in other caches.

const innerQuery = 100 * time.Millisecond

// checkInnerLoadWithoutTenant makes a background load of an outer cache miss in an inner one, whose loader then returns
// the given result. Callers with a tenant must get the row during that load and after it.
func checkInnerLoadWithoutTenant(t *testing.T, outerPolicy cache.Policy, innerMode cache.Mode, result []int, err error) {
	WithLog(t, func(t *testing.T, client *cache.Client, _ *redistest.Log) {
		client.AllowContextKey(tenantKey{})
		ctx, began := context.WithValue(t.Context(), tenantKey{}, "acme"), make(chan struct{}, 1)
		inner := MustNew(t, client, "inner", cache.Single(func(ctx context.Context, _ int) ([]int, error) {
			if ctx.Value(tenantKey{}) != nil {
				return []int{7}, nil
			}
			began <- struct{}{}
			time.Sleep(innerQuery)
			return result, err
		}), cache.Policy{TTL: time.Hour, Mode: innerMode})
		outer := MustNew(t, client, "outer", cache.Single(inner.Get), outerPolicy)
		Must(outer.Get(ctx, 1))
		time.Sleep(outerPolicy.TTL / 2)
		for _, delay := range []time.Duration{innerQuery / 2, 2 * innerQuery} {
			MustDo(t, inner.Invalidate(ctx, 1))
			Must(outer.Get(ctx, 1))
			Receive(t, "the load without a tenant", began)
			time.Sleep(delay)
			if got, err := inner.Get(ctx, 1); len(got) != 1 || got[0] != 7 || err != nil {
				t.Errorf("%v after that load began: %v, %v", delay, got, err)
			}
			MustDo(t, outer.Invalidate(ctx, 1))
			Must(outer.Get(ctx, 1))
			time.Sleep(outerPolicy.TTL / 2)
			select { // the load of a further audit
			case <-began:
			default:
			}
		}
	})
}

func TestBackground_InnerLoadWithoutContextReachesNoCaller_Long(t *testing.T) {
	audited, refreshed := cache.Policy{TTL: time.Minute, AuditRate: 1}, cache.Policy{TTL: time.Minute, RefreshAfter: 0.25}
	for _, mode := range []cache.Mode{cache.ModeOn, cache.ModeOff} {
		for name, err := range map[string]error{"empty": nil, "not found": cache.ErrNotFound, "error": errors.New("no tenant")} {
			t.Run("audit/"+string(mode)+"/"+name, func(t *testing.T) { checkInnerLoadWithoutTenant(t, audited, mode, nil, err) })
			t.Run("refresh/"+string(mode)+"/"+name, func(t *testing.T) { checkInnerLoadWithoutTenant(t, refreshed, mode, nil, err) })
		}
		t.Run("audit/"+string(mode)+"/wrong value", func(t *testing.T) { checkInnerLoadWithoutTenant(t, audited, mode, []int{0}, nil) })
	}
}

// A cache that only other loaders read must not go cold because those are refreshed.
func TestRefresh_FillsInnerCaches(t *testing.T) {
	for name, c := range map[string]struct {
		hook   func(context.Context, int) context.Context
		result []int
	}{
		"row":                       {nil, []int{7}},
		"empty list, with the hook": {func(ctx context.Context, _ int) context.Context { return ctx }, []int{}},
	} {
		t.Run(name, func(t *testing.T) {
			WithLog(t, func(t *testing.T, client *cache.Client, _ *redistest.Log) {
				inner := MustNew(t, client, "inner", cache.Single(func(context.Context, int) ([]int, error) { return c.result, nil }), cache.Policy{TTL: time.Hour})
				outer := MustNew(t, client, "outer", cache.Single(inner.Get), cache.Policy{TTL: time.Minute, RefreshAfter: 0.25}, cache.Hooks[int, []int]{BackgroundContext: c.hook})
				Must(outer.Get(t.Context(), 1))
				time.Sleep(30 * time.Second)
				MustDo(t, inner.Invalidate(t.Context(), 1))
				Must(outer.Get(t.Context(), 1))
				time.Sleep(time.Second)
				if _, err := inner.GetCached(t.Context(), 1); err != nil {
					t.Errorf("after %d refreshes: %v", outer.Stats().Refreshes, err)
				}
			})
		})
	}
}

// A cache without a loader is refreshed by the function of a Fetch, with the context of that call.
func TestAudit_DoesNotRefreshAnInnerFetch(t *testing.T) {
	WithLog(t, func(t *testing.T, client *cache.Client, _ *redistest.Log) {
		client.AllowContextKey(tenantKey{})
		ctx := context.WithValue(t.Context(), tenantKey{}, "acme")
		inner := MustNew[int, string](t, client, "inner", nil, cache.Policy{TTL: time.Minute, RefreshAfter: 0.25})
		outer := MustNew(t, client, "outer", cache.Single(func(ctx context.Context, key int) (string, error) {
			return inner.Fetch(ctx, key, func(ctx context.Context) (string, error) { return fmt.Sprint(ctx.Value(tenantKey{})), nil })
		}), cache.Policy{TTL: time.Hour, AuditRate: 1})
		Must(outer.Get(ctx, 1))
		time.Sleep(30 * time.Second)
		Must(outer.Get(ctx, 1))
		WantAudits(t, outer, AuditCounts{Matches: 1})
		if got, err := inner.Get(ctx, 1); got != "acme" || err != nil {
			t.Errorf("the inner cache has %q, %v", got, err)
		}
	})
}

type tenantKey struct{}
