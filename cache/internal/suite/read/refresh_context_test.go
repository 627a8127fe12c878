package read

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/cachetest"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// loadForTenant imitates row-level security. Keys have the form "tenant/name".
func loadForTenant(missing error) cache.Loader[string, []string] {
	return cache.Single(func(ctx context.Context, key string) ([]string, error) {
		if tenant, _, _ := strings.Cut(key, "/"); ctx.Value(tenantKey{}) != tenant {
			return nil, missing
		}
		return []string{key}, nil
	})
}

const contradiction = "a caller's load found the row"

func TestRefresh_NeverHidesAnExistingRow(t *testing.T) {
	for name, missing := range map[string]error{"not found": cache.ErrNotFound, "empty list": nil} {
		t.Run(name, func(t *testing.T) {
			WithLog(t, func(t *testing.T, client *cache.Client, log *redistest.Log) {
				client.AllowContextKey(tenantKey{})
				c, ctx := MustNew(t, client, "rows", loadForTenant(missing), cache.Resilient(10*time.Second)), context.WithValue(t.Context(), tenantKey{}, "acme")
				for range 200 {
					if rows, err := c.Get(ctx, "acme/1"); len(rows) != 1 || err != nil {
						t.Fatalf("Get = %v, %v", rows, err)
					}
					time.Sleep(250 * time.Millisecond)
				}
				if c.Stats().Refreshes < 2 || log.Count(contradiction) != 1 {
					t.Errorf("%d refreshes, and the log has %s", c.Stats().Refreshes, log)
				}
			})
		})
	}
}

func TestRefresh_ReinsertedRowIsNoContradiction(t *testing.T) {
	WithLog(t, func(t *testing.T, client *cache.Client, log *redistest.Log) {
		rows := cachetest.NewSource(map[int]string{1: V0})
		c := MustNew(t, client, "rows", rows.Load, cache.Policy{TTL: 10 * time.Second, RefreshAfter: 0.5})
		get := func(want string) {
			t.Helper()
			(<-Start(func() (string, error) { return c.Get(t.Context(), 1) })).Must(t, want)
			time.Sleep(6 * time.Second)
		}
		get(V0)
		rows.Delete(1)
		get(V0)
		rows.Put(1, V1)
		MustDo(t, c.Invalidate(t.Context(), 1))
		if get(V1); c.Stats().Refreshes != 1 || log.Count(contradiction) != 0 {
			t.Errorf("%d refreshes, and the log has %s", c.Stats().Refreshes, log)
		}
	})
}

func TestRefresh_BackgroundContextPerKey(t *testing.T) {
	WithLog(t, func(t *testing.T, client *cache.Client, log *redistest.Log) {
		hooks := cache.Hooks[string, []string]{
			BackgroundContext: func(ctx context.Context, key string) context.Context {
				tenant, _, _ := strings.Cut(key, "/")
				return context.WithValue(ctx, tenantKey{}, tenant)
			},
		}
		c := MustNew(t, client, "rows", loadForTenant(cache.ErrNotFound), cache.Resilient(10*time.Second), hooks)
		for _, tenant := range []string{"acme", "globex"} {
			_, err := c.Get(context.WithValue(t.Context(), tenantKey{}, tenant), tenant+"/1")
			MustDo(t, err)
		}
		for range 200 { // these reads have no tenant, so only refreshes can load the rows
			time.Sleep(250 * time.Millisecond)
			if rows, err := c.GetMany(t.Context(), []string{"acme/1", "globex/1"}); len(rows) != 2 || err != nil {
				t.Fatalf("GetMany = %v, %v", rows, err)
			}
		}
		if log.Count(contradiction) != 0 {
			t.Error(log)
		}
	})
}

func TestRefresh_FailingBackgroundContextKeepsTheValue(t *testing.T) {
	for _, hook := range []func(context.Context, int) context.Context{
		func(context.Context, int) context.Context { return nil },
		func(context.Context, int) context.Context { panic("no tenant") },
	} {
		InFakeTimeInBothModes(t, func(t *testing.T, client *cache.Client) {
			c := MustNew(t, client, "rows", LoadText[int], cache.Policy{TTL: time.Minute, RefreshAfter: 0.1}, cache.Hooks[int, string]{BackgroundContext: hook})
			for range 3 {
				_, err := c.Get(t.Context(), 1)
				MustDo(t, err)
				time.Sleep(10 * time.Second)
			}
			if s := c.Stats(); s.LocalHits != 2 || s.LoadErrors != 2 {
				t.Errorf("%+v", s)
			}
		})
	}
}
