package read

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/alicebob/miniredis/v2"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// refreshPolicy has no jitter, and refreshes after 48 of 60 s.
var refreshPolicy = cache.Policy{TTL: time.Minute, Jitter: cache.Off, RefreshAfter: 0.8, RetryAfter: 2 * time.Second, LoadTimeout: 5 * time.Second}

// Hits on an aging value must not each start a refresh. Three processes read a hot key continuously; it is
// loaded once per period, and no reader waits.
func TestRefresh_RunsOnceAcrossProcesses_Long(t *testing.T) {
	t.Run("plain", func(t *testing.T) { oneRefreshForAll(t, cache.Hooks[int, string]{}) })
	t.Run("with tags", func(t *testing.T) {
		oneRefreshForAll(t, cache.Hooks[int, string]{Tags: func(int, string) []string { return []string{"a tag"} }})
	})
}

func oneRefreshForAll(t *testing.T, hooks cache.Hooks[int, string]) {
	InFakeTime(t, func(t *testing.T, _ *miniredis.Miniredis, dial func() *cache.Client) {
		m := NewFlakySource("one")
		var caches []*cache.Cache[int, string]
		for range 3 {
			client := dial()
			AwaitIdle(t, client) // learns the server's clock
			caches = append(caches, MustNew(t, client, "row", m.Load, refreshPolicy, hooks))
		}
		for _, c := range caches {
			_, err := c.Get(t.Context(), 1)
			MustDo(t, err)
			synctest.Wait()
		}
		m.Takes.Store(int64(300 * time.Millisecond))
		began := time.Now()
		for time.Since(began) < 10*time.Minute {
			for _, c := range caches {
				asked := time.Now()
				if v, err := c.Get(t.Context(), 1); v != "one" || err != nil {
					t.Fatalf("after %v: %q, %v", time.Since(began), v, err)
				}
				if took := time.Since(asked); took > 5*time.Millisecond {
					t.Errorf("after %v a reader waited for %v", time.Since(began), took)
				}
			}
			time.Sleep(20 * time.Millisecond)
		}
		// One load per 48 s, plus the time until the last process has the new value.
		if n := m.Loads.Load() - 1; n < 11 || n > 12 {
			t.Errorf("%d loads in 10 minutes, want 12", n)
		}
		var refreshes uint64
		for _, c := range caches {
			if n := c.Stats().VoidFrames; n > 0 {
				t.Errorf("%d entries of other processes were refused", n)
			}
			refreshes += c.Stats().Refreshes
		}
		if n := uint64(m.Loads.Load() - 1); refreshes != n {
			t.Errorf("%d refreshes are counted, of %d", refreshes, n)
		}
	})
}

// due returns a cache whose keys hold "one" and are due for a refresh. The source has "two".
func due(t *testing.T, dial func() *cache.Client, policy cache.Policy, keys ...int) (*cache.Client, *cache.Cache[int, string], *FlakySource) {
	t.Helper()
	m := NewFlakySource("one")
	client := dial()
	AwaitIdle(t, client)
	c := MustNew(t, client, "row", m.Load, policy)
	_, err := c.GetMany(t.Context(), keys)
	MustDo(t, err)
	AwaitIdle(t, client)
	time.Sleep(50 * time.Second)
	m.Put("two")
	return client, c, m
}

func TestRefresh_EdgeCases(t *testing.T) {
	redistest.Slow(t)
	t.Run("a failed refresh keeps the value", func(t *testing.T) {
		InFakeTime(t, func(t *testing.T, _ *miniredis.Miniredis, dial func() *cache.Client) {
			client, c, m := due(t, dial, refreshPolicy, 1)
			m.Fails(errFlaky)
			for range 90 { // 9 s
				if r, err := c.GetResult(t.Context(), 1); r.Value != "one" || r.Stale || err != nil {
					t.Fatalf("%+v, %v", r, err)
				}
				AwaitIdle(t, client)
				time.Sleep(100 * time.Millisecond)
			}
			if n := m.Loads.Load() - 1; n < 4 || n > 5 {
				t.Errorf("%d attempts in 9 s, want one every 2 s", n)
			}
			m.Works()
			time.Sleep(2 * time.Second)
			if v, err := c.Get(t.Context(), 1); v != "two" || err != nil { // it has expired
				t.Errorf("%q, %v", v, err)
			}
		})
	})
	t.Run("a batch is refreshed by one load", func(t *testing.T) {
		InFakeTime(t, func(t *testing.T, _ *miniredis.Miniredis, dial func() *cache.Client) {
			client, c, m := due(t, dial, refreshPolicy, 1, 2, 3)
			for _, want := range []string{"one", "two"} {
				values, err := c.GetMany(t.Context(), []int{1, 2, 3})
				if len(values) != 3 || values[1] != want || values[3] != want || err != nil {
					t.Errorf("%v, %v; want %q", values, err, want)
				}
				AwaitIdle(t, client)
			}
			if n, keys := m.Loads.Load(), c.Stats().Refreshes; n != 2 || keys != 3 {
				t.Errorf("%d loads, %d keys were refreshed; want 2 and 3", n, keys)
			}
		})
	})
	t.Run("an invalidation discards it", func(t *testing.T) {
		InFakeTime(t, func(t *testing.T, _ *miniredis.Miniredis, dial func() *cache.Client) {
			client, c, m := due(t, dial, refreshPolicy, 1)
			m.Takes.Store(int64(time.Second))
			_, err := c.Get(t.Context(), 1)
			MustDo(t, err)
			synctest.Wait()
			if m.Loads.Load() != 2 {
				t.Fatal("no refresh is running")
			}
			m.Put("three")
			MustDo(t, c.Invalidate(t.Context(), 1))
			for range 2 {
				if v, err := c.Get(t.Context(), 1); v != "three" || err != nil {
					t.Errorf("%q, %v", v, err)
				}
				AwaitIdle(t, client)
			}
		})
	})
	t.Run("a concurrent Redis read does not wait", func(t *testing.T) {
		InFakeTime(t, func(t *testing.T, _ *miniredis.Miniredis, dial func() *cache.Client) {
			_, c, m := due(t, dial, refreshPolicy, 1)
			second := dial()
			AwaitIdle(t, second)
			other := MustNew(t, second, "row", m.Load, refreshPolicy)
			m.Takes.Store(int64(time.Second))
			_, err := c.Get(t.Context(), 1)
			MustDo(t, err)
			synctest.Wait()
			began := time.Now()
			if r, err := other.GetResult(t.Context(), 1); r.Value != "one" || r.Tier != cache.TierRedis || err != nil || time.Since(began) > 5*time.Millisecond {
				t.Errorf("a fresh value during its refresh: %+v, %v after %v", r, err, time.Since(began))
			}
		})
	})
	t.Run("not found, and stale values, are not refreshed", func(t *testing.T) {
		InFakeTime(t, func(t *testing.T, _ *miniredis.Miniredis, dial func() *cache.Client) {
			policy := refreshPolicy
			policy.NegativeTTL = time.Hour
			client, c, m := due(t, dial, policy)
			m.Fails(cache.ErrNotFound)
			for range 3 {
				if _, err := c.Get(t.Context(), 7); !errors.Is(err, cache.ErrNotFound) {
					t.Error(err)
				}
				AwaitIdle(t, client)
				time.Sleep(20 * time.Minute)
			}
			if n := m.Loads.Load(); n > 2 {
				t.Errorf("%d loads", n)
			}
		})
	})
	t.Run("a loader panic affects no caller", func(t *testing.T) {
		InFakeTime(t, func(t *testing.T, _ *miniredis.Miniredis, dial func() *cache.Client) {
			client := dial()
			AwaitIdle(t, client)
			calls := 0
			c := MustNew(t, client, "row", func(ctx context.Context, keys []int) (map[int]string, error) {
				if calls++; calls == 2 {
					panic("a bug")
				}
				return LoadText(ctx, keys)
			}, refreshPolicy)
			for range 3 {
				v, err := c.Get(t.Context(), 1)
				if v != "a row" || err != nil {
					t.Errorf("%q, %v", v, err)
				}
				AwaitIdle(t, client)
				time.Sleep(48500 * time.Millisecond / 2)
			}
		})
	})
}

// The preset is a valid policy for every valid TTL.
func TestPolicy_ResilientPresetIsValid(t *testing.T) {
	InFakeTime(t, func(t *testing.T, _ *miniredis.Miniredis, dial func() *cache.Client) {
		client := dial()
		for name, ttl := range map[string]time.Duration{"second": time.Second, "day": 24 * time.Hour} {
			p := MustNew(t, client, name, LoadText[int], cache.Resilient(ttl)).Policy()
			if p.TTL != ttl || p.StaleTTL != 10*ttl || p.RefreshAfter != 0.8 || p.SoftTimeout != 300*time.Millisecond {
				t.Errorf("%+v", p)
			}
		}
	})
}

// The value is removed even if negative caching is disabled.
func TestRefresh_NotFoundRemovesTheValue(t *testing.T) {
	InFakeTime(t, func(t *testing.T, _ *miniredis.Miniredis, dial func() *cache.Client) {
		policy := refreshPolicy
		policy.NegativeTTL = cache.Off
		client, c, m := due(t, dial, policy, 1)
		m.Fails(cache.ErrNotFound)
		if _, err := c.Get(t.Context(), 1); err != nil {
			t.Error(err)
		}
		AwaitIdle(t, client)
		time.Sleep(20 * time.Millisecond)
		if _, err := c.Get(t.Context(), 1); err != cache.ErrNotFound {
			t.Errorf("%v", err)
		}
	})
}

// Neither a long RetryAfter nor a short TTL makes a caller wait.
func TestRefresh_KeepsUpWithAnyTTLAndRetryAfter(t *testing.T) {
	for _, p := range []cache.Policy{
		{TTL: 500 * time.Millisecond, RefreshAfter: 0.8},
		{TTL: time.Second, RefreshAfter: 0.8},
		{TTL: 2 * time.Second, RefreshAfter: 0.5, RetryAfter: 10 * time.Second},
		{TTL: 5 * time.Second, RefreshAfter: 0.8},
		{TTL: 60 * time.Second, RefreshAfter: 0.8, RetryAfter: 5 * time.Minute},
	} {
		t.Run(p.TTL.String(), func(t *testing.T) {
			InFakeTime(t, func(t *testing.T, _ *miniredis.Miniredis, dial func() *cache.Client) {
				m := NewFlakySource("one")
				client := dial()
				AwaitIdle(t, client)
				c := MustNew(t, client, "row", m.Load, p)
				m.Takes.Store(int64(20 * time.Millisecond))
				began, waits := time.Now(), 0
				for time.Since(began) < 10*p.TTL {
					asked := time.Now()
					_, err := c.Get(t.Context(), 1)
					MustDo(t, err)
					if time.Since(asked) > 5*time.Millisecond {
						waits++
					}
					time.Sleep(p.TTL / 200)
				}
				if waits > 1 {
					t.Errorf("readers waited %d times", waits)
				}
			})
		})
	}
}

// A refresh is skipped if no slot is free.
func TestRefresh_YieldsSlotsToForegroundLoads(t *testing.T) {
	InFakeTime(t, func(t *testing.T, server *miniredis.Miniredis, _ func() *cache.Client) {
		client := Open(t, DialFake(t, server), cache.Config{MaxLoads: 1})
		m := NewFlakySource("one")
		c := MustNew(t, client, "row", m.Load, refreshPolicy)
		for key := 1; key <= 8; key++ {
			_, _ = c.Get(t.Context(), key)
			AwaitIdle(t, client)
		}
		time.Sleep(50 * time.Second)
		m.Takes.Store(int64(time.Second))
		for key := 1; key <= 8; key++ {
			_, err := c.Get(t.Context(), key)
			MustDo(t, err)
			synctest.Wait()
		}
		began := time.Now()
		_, err := c.Get(t.Context(), 100)
		if err != nil || time.Since(began) > 2*time.Second {
			t.Errorf("a miss during refreshes: %v after %v", err, time.Since(began))
		}
	})
}

// The batch's local entries have expired, so its values come from Redis.
func TestRefresh_BatchFromRedisUsesOneLoad(t *testing.T) {
	InFakeTime(t, func(t *testing.T, server *miniredis.Miniredis, dial func() *cache.Client) {
		policy := refreshPolicy
		policy.LocalTTL = time.Second
		m := NewFlakySource("one")
		client := dial()
		AwaitIdle(t, client)
		c := MustNew(t, client, "row", m.Load, policy)
		var keys []int
		for k := range 3 { // few keys, because net.Pipe is unbuffered and a long pipeline would block
			_, err := c.Get(t.Context(), k)
			MustDo(t, err)
			AwaitIdle(t, client)
			keys = append(keys, k)
		}
		time.Sleep(50 * time.Second)
		m.Takes.Store(int64(500 * time.Millisecond))
		before := m.Loads.Load()
		_, err := c.GetMany(t.Context(), keys)
		MustDo(t, err)
		AwaitIdle(t, client)
		if n, keys := m.Loads.Load()-before, c.Stats().Refreshes; n != 1 || keys != 3 {
			t.Errorf("%d loads of %d keys", n, keys)
		}
	})
}
