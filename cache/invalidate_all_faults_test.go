package cache_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// While an InvalidateAll is unconfirmed, this process bypasses Redis for all keys.
func TestInvalidateAll_BypassesRedisUntilConfirmed(t *testing.T) {
	w := newWorld(t)
	a, proxy, disconnect := w.cutOff(t)
	b := w.instance(t)
	w.put("k", v1)
	a.mustGet(t, "k", v1)
	a.client.Idle(t)
	b.mustGet(t, "k", v1)
	disconnect()
	w.put("k", v2)
	isUnconfirmed(t, "InvalidateAll", a.InvalidateAll(t.Context()))
	if s := a.Stats(); !s.Bypassed || s.InvalidatedAll != 1 || s.Overflowed != 0 {
		t.Errorf("%+v; want Redis to be bypassed", s)
	}
	if r, err := a.GetResult(t.Context(), "k"); r.Value != v2 || r.Why != cache.WhyBypassed || err != nil {
		t.Errorf("%+v, %v; want %s, bypassing Redis", r, err, v2)
	}
	proxy.Refuse(false)
	eventually(t, "a retry", func() bool { return !a.Stats().Bypassed })
	awaitRetries(t, 0)
	a.client.DropLocal()
	b.client.MissAnything()
	b.mustGetFrom(t, "k", v2, cache.TierLoader)
	b.client.Idle(t)
	b.mustGetFrom(t, "k", v2, cache.TierLocal)
	a.mustGetFrom(t, "k", v2, cache.TierRedis)

	// A canceled call continues in the background.
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	w.put("k", v3)
	if err := a.InvalidateAll(ctx); err != nil && !errors.Is(err, context.Canceled) {
		t.Errorf("%v; want the context's error", err)
	}
	a.mustGet(t, "k", v3)
	eventually(t, "it is confirmed", func() bool { return !a.Stats().Bypassed })
	b.client.MissAnything()
	b.mustGet(t, "k", v3)

	disconnect()
	isUnconfirmed(t, "InvalidateAll", a.InvalidateAll(t.Context()))
	proxy.Refuse(false)
	w.put("k", v1)
	if err := a.client.Close(); err != nil { // Close retries it
		t.Errorf("Close: %v", err)
	}
	b.client.MissAnything()
	b.mustGet(t, "k", v1)
	if err := a.InvalidateAll(t.Context()); !errors.Is(err, cache.ErrClosed) {
		t.Errorf("after Close: %v", err)
	}
}

// If a lost epoch restarted at an earlier number, invalidated entries would become valid again. It restarts
// from the server's time, and so never repeats.
func TestInvalidateAll_LostEpochRevivesNoEntries(t *testing.T) {
	redistest.Slow(t)
	// generations leaves entries of three epochs in both tiers.
	generations := func(t *testing.T, w *world, all ...*instance) (keys []string) {
		for n := range 3 {
			key := fmt.Sprint("of-", n)
			keys = append(keys, key)
			w.put(key, v1)
			for _, i := range all {
				i.mustGet(t, key, v1)
				i.client.Idle(t)
			}
			mustDo(t, all[0].InvalidateAll(t.Context()))
		}
		w.put("last", v1)
		for _, i := range all {
			i.mustGet(t, "last", v1)
			i.client.Idle(t)
		}
		for _, key := range append(keys, "last") {
			w.put(key, v2)
			w.holds(t, all[0], key, v1)
		}
		return keys
	}
	// after checks that no invalidated entry has become valid again.
	after := func(t *testing.T, w *world, keys []string, all ...*instance) {
		t.Helper()
		for _, i := range all {
			for _, key := range keys {
				i.mustGet(t, key, v2)
			}
			i.client.Idle(t)
		}
		mustDo(t, all[0].InvalidateAll(t.Context()))
		for _, i := range all[1:] {
			i.client.MissAnything() // simulates a bus gap
		}
		for _, key := range append(keys, "last") {
			w.put(key, v3)
			for _, i := range all {
				i.mustGet(t, key, v3)
			}
		}
	}
	t.Run("deleted", func(t *testing.T) {
		w := newWorld(t)
		a, b := w.instance(t, localTTL(cache.Off)), w.instance(t)
		keys := generations(t, w, a, b)
		mustDo(t, w.server.Admin().Del(t.Context(), cache.EpochKey(w.namespace, "users")).Err())
		b.client.MissAnything()
		after(t, w, keys, a, b, w.instance(t))
	})
	t.Run("evicted", func(t *testing.T) {
		w := newWorldOn(t, redistest.Start(t))
		a, b := w.instance(t, localTTL(cache.Off)), w.instance(t)
		keys := generations(t, w, a, b)
		rdb := w.server.Admin()
		w.server.Config(t, "maxmemory-policy", "allkeys-random")
		w.server.Config(t, "maxmemory", "3mb")
		epoch := cache.EpochKey(w.namespace, "users")
		for n := 0; rdb.Exists(t.Context(), epoch).Val() == 1; n++ {
			pipe := rdb.Pipeline()
			for k := range 1000 {
				pipe.Set(t.Context(), fmt.Sprint("filler-", n, "-", k), "filler", 0)
			}
			if _, err := pipe.Exec(t.Context()); err != nil || n > 1000 {
				t.Fatalf("after %d000 fillers: %v", n, err)
			}
		}
		b.client.MissAnything()
		after(t, w, keys, a, b, w.instance(t))
	})
	t.Run("restarted empty", func(t *testing.T) {
		w := newWorldOn(t, redistest.Start(t))
		change := func(s *setup) { withHeartbeat(fastHeartbeat)(s); shortBudgets(s) }
		a, b := w.instance(t, change), w.instance(t, change)
		a.awaitLive(t)
		b.awaitLive(t)
		for n := range 3 {
			w.put("k", v0)
			a.mustGet(t, "k", v0)
			b.mustGet(t, "k", v0)
			a.client.Idle(t)
			b.client.Idle(t)
			mustDo(t, a.InvalidateAll(t.Context()))
			eventually(t, "the message", func() bool { return b.client.Bus().Health().Received > uint64(n) })
		}
		w.put("k", v1)
		w.server.Kill(t)
		w.server.RestartEmpty(t)
		for _, i := range []*instance{a, b} {
			i.awaitValue(t, "k", v1)
			eventually(t, "the bus is live", i.live)
		}
		w.put("k", v2)
		eventually(t, "InvalidateAll is confirmed", func() bool { return a.InvalidateAll(t.Context()) == nil })
		a.mustGet(t, "k", v2)
		b.awaitValue(t, "k", v2)
	})
	t.Run("and the server's clock was set back", func(t *testing.T) {
		w := newWorld(t)
		a, b := w.instance(t, localTTL(cache.Off)), w.instance(t, localTTL(cache.Off))
		keys := generations(t, w, a, b)
		// Simulate a server clock that was an hour ahead, so that earlier epochs exceed its current time.
		rdb, epoch := w.server.Admin(), cache.EpochKey(w.namespace, "users")
		ahead := time.Now().Add(time.Hour).UnixMicro()
		mustDo(t, rdb.Set(t.Context(), epoch, ahead, 0).Err())
		for _, i := range []*instance{a, b} {
			for _, key := range keys {
				i.mustGet(t, key, v2)
			}
			i.client.Idle(t)
		}
		mustDo(t, rdb.Del(t.Context(), epoch).Err())
		after(t, w, keys, a, b)
		if now, err := rdb.Get(t.Context(), epoch).Int64(); now <= ahead || err != nil {
			t.Errorf("the epoch is %d, %v; want more than %d", now, err, ahead)
		}
	})
}

// An invalid value at the epoch's key is replaced.
func TestInvalidateAll_CorruptEpochIsReplaced(t *testing.T) {
	for name, corrupt := range map[string]func(*redis.Client, string) error{
		"a list":       func(c *redis.Client, key string) error { return c.LPush(t.Context(), key, "x").Err() },
		"no number":    func(c *redis.Client, key string) error { return c.Set(t.Context(), key, "many", 0).Err() },
		"nothing":      func(c *redis.Client, key string) error { return c.Set(t.Context(), key, "", 0).Err() },
		"zero":         func(c *redis.Client, key string) error { return c.Set(t.Context(), key, "0", 0).Err() },
		"a fraction":   func(c *redis.Client, key string) error { return c.Set(t.Context(), key, "1.5", 0).Err() },
		"less than it": func(c *redis.Client, key string) error { return c.Set(t.Context(), key, "17", 0).Err() },
		"too much": func(c *redis.Client, key string) error {
			return c.Set(t.Context(), key, "99999999999999999999999", 0).Err()
		},
		"not finite":   func(c *redis.Client, key string) error { return c.Set(t.Context(), key, "inf", 0).Err() },
		"not a number": func(c *redis.Client, key string) error { return c.Set(t.Context(), key, "nan", 0).Err() },
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			a := w.instance(t, localTTL(cache.Off))
			w.put("k", v1)
			a.mustGet(t, "k", v1)
			a.client.Idle(t)
			rdb, epoch := w.server.Admin(), cache.EpochKey(w.namespace, "users")
			mustDo(t, rdb.Del(t.Context(), epoch).Err())
			mustDo(t, corrupt(rdb, epoch))
			a.mustGet(t, "k", v1)
			a.client.Idle(t)
			a.mustGetFrom(t, "k", v1, cache.TierRedis)
			mustDo(t, a.InvalidateAll(t.Context()))
			w.put("k", v2)
			a.mustGetFrom(t, "k", v2, cache.TierLoader)
			a.client.Idle(t)
			a.mustGetFrom(t, "k", v2, cache.TierRedis)
			b := w.instance(t)
			b.mustGetFrom(t, "k", v2, cache.TierRedis)
		})
	}
}

// If Redis has no room for an epoch, no process uses Redis for the cache.
func TestInvalidateAll_RedisOutOfMemory(t *testing.T) {
	w := newWorldOn(t, redistest.Start(t))
	a, b := w.instance(t, localTTL(cache.Off)), w.instance(t, localTTL(cache.Off))
	w.put("k", v1)
	a.mustGet(t, "k", v1)
	a.client.Idle(t)
	w.server.Config(t, "maxmemory", "1")
	w.put("k", v2)
	mustDo(t, a.InvalidateAll(t.Context()))
	for range 2 {
		a.mustGetFrom(t, "k", v2, cache.TierLoader)
		b.mustGetFrom(t, "k", v2, cache.TierLoader)
	}
	if n := a.client.Stats().RedisErrors["oom"]; n == 0 {
		t.Error("no out-of-memory error was counted")
	}
	w.server.Config(t, "maxmemory", "0")
	for _, i := range []*instance{b, a} {
		eventually(t, "Redis is used again", func() bool {
			r, err := i.GetResult(t.Context(), "k")
			i.client.Idle(t)
			return r.Value == v2 && r.Tier == cache.TierRedis && err == nil
		})
	}
}

// The other nodes hold copies of the epoch, so their keys remain in use. No InvalidateAll is confirmed.
func TestInvalidateAll_EpochNodeIsDown(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	c := redistest.StartCluster(t, "--cluster-require-full-coverage", "no")
	p := newPair(t, clusterOf(c, time.Second), mode{local: true, bus: true}, shortBudgets)
	epoch := c.NodeFor(cache.EpochKey(p.namespace, "users"))
	here := p.keyOn(t, c, func(s *redistest.Server) bool { return s != epoch })
	p.both(t, here, v0)
	epoch.Kill(t)
	c.AwaitDead(t, epoch)
	p.a.client.MissAnything()
	r, err := p.a.GetResult(t.Context(), here)
	if r.Value != v0 || r.Tier != cache.TierRedis || err != nil {
		t.Errorf("%+v, %v; want it from Redis", r, err)
	}
	p.put(here, v1)
	isUnconfirmed(t, "InvalidateAll", p.a.InvalidateAll(t.Context()))
	epoch.StartAgain(t)
	c.AwaitOK(t)
	eventually(t, "nothing is pending", func() bool { return !p.a.Stats().Bypassed })
	p.live(t)
	p.a.awaitChange(t, here, v1)
	p.b.awaitChange(t, here, v1)
	eventually(t, "Redis is used again", func() bool {
		p.a.client.DropLocal()
		r, err := p.a.GetResult(t.Context(), here)
		p.a.client.Idle(t)
		return r.Value == v1 && r.Tier == cache.TierRedis && err == nil
	})
}

// An operator deletes all keys, or the epoch of one cache, and no message announces it.
func TestInvalidateAll_ManualDeletionIsDetected(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	w := newWorldOn(t, redistest.Start(t))
	a := w.instance(t, withHeartbeat(fastHeartbeat))
	a.awaitLive(t)
	rdb := w.server.Admin()
	for name, drop := range map[string]func() error{
		"all":       func() error { return rdb.FlushAll(t.Context()).Err() },
		"the cache": func() error { return rdb.Del(t.Context(), cache.EpochKey(w.namespace, "users")).Err() },
	} {
		w.put("k", v1)
		mustDo(t, a.Invalidate(t.Context(), "k"))
		a.mustGet(t, "k", v1)
		a.client.Idle(t)
		a.mustGet(t, "k", v1)
		w.put("k", v2)
		mustDo(t, drop())
		eventually(t, name+": the new row is served", func() bool {
			v, err := a.Get(t.Context(), "k")
			return v == v2 && err == nil
		})
	}
}
