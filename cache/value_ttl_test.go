package cache_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/alicebob/miniredis/v2"

	"github.com/go-nearside/nearside/cache"
)

// byValue reads each value's TTL from the value.
var byValue = cache.Hooks[int, string]{TTLFor: func(_ int, v string) time.Duration {
	if v == "panic" {
		panic("no idea")
	}
	d, _ := time.ParseDuration(v)
	return d
}}

// A value's own TTL applies in both tiers, and scales the time for which it can be served stale.
func TestValueTTL_AppliesToBothTiers(t *testing.T) {
	for _, tier := range []cache.Tier{cache.TierLocal, cache.TierRedis} {
		inFakeTime(t, func(t *testing.T, _ *miniredis.Miniredis, dial func() *cache.Client) {
			m := newFlakySource("6s")
			client := dial()
			c := mustNew(t, client, "row", m.load, exact, byValue) // a minute, and stale for ten seconds
			checkGet(t, c, m, 1, "6s", false, cache.WhyMiss, 1)
			client.Idle(t)
			m.fails(errFlaky)
			look := func(at time.Duration, stale bool, why cache.Why, loads int64) {
				t.Helper()
				time.Sleep(at)
				if tier == cache.TierRedis {
					client.DropLocal()
				}
				checkGet(t, c, m, 1, "6s", stale, why, loads)
				client.Idle(t)
			}
			look(5900*time.Millisecond, false, cache.WhyHit, 1)
			look(200*time.Millisecond, true, cache.WhyFailed, 2)
			time.Sleep(time.Second) // a tenth of the TTL, so a tenth of StaleTTL
			if v, err := c.Get(t.Context(), 1); !errors.Is(err, errFlaky) {
				t.Errorf("%q, %v", v, err)
			}
		})
	}
}

// A value that must not be cached removes its predecessor, whether it was loaded or written.
func TestValueTTL_UncacheableValueRemovesTheOlderOne(t *testing.T) {
	for _, row := range []string{"0s", "-5m", "panic"} {
		inFakeTime(t, func(t *testing.T, server *miniredis.Miniredis, dial func() *cache.Client) {
			m, client := newFlakySource("1s"), dial()
			c := mustNew(t, client, "row", m.load, exact, byValue)
			holds := func(what string, want bool) {
				t.Helper()
				client.Idle(t)
				if server.Exists(c.PhysicalKey(t, 1)) != want {
					t.Errorf("%s, %s: in Redis: %v", row, what, !want)
				}
			}
			checkGet(t, c, m, 1, "1s", false, cache.WhyMiss, 1)
			holds("before", true)
			m.put(row)
			time.Sleep(1050 * time.Millisecond) // it may be served stale
			checkGet(t, c, m, 1, row, false, cache.WhyMiss, 2)
			holds("after its load", false)
			checkGet(t, c, m, 1, row, false, cache.WhyMiss, 3)

			mustDo(t, c.Set(t.Context(), 1, "1m"))
			if err := c.Set(t.Context(), 1, row); !errors.Is(err, cache.ErrNotKept) {
				t.Errorf("Set: %v", err)
			}
			holds("after Set", false)
			if s := c.Stats(); (s.EncodeErrors > 0) != (row == "panic") {
				t.Errorf("%s: %d errors are counted", row, s.EncodeErrors)
			}
		})
	}
}

// Policy.TTL bounds the staleness after a missed invalidation, so no value may exceed it.
func TestValueTTL_CappedByThePolicy(t *testing.T) {
	inFakeTime(t, func(t *testing.T, server *miniredis.Miniredis, dial func() *cache.Client) {
		m, client := newFlakySource("87600h"), dial()
		c := mustNew(t, client, "row", m.load, cache.Policy{TTL: time.Minute}, byValue)
		checkGet(t, c, m, 1, "87600h", false, cache.WhyMiss, 1)
		client.Idle(t)
		if ttl := server.TTL(c.PhysicalKey(t, 1)); ttl > time.Minute || ttl < 50*time.Second {
			t.Errorf("it lives for %v", ttl)
		}
	})
}

// RefreshAfter is a fraction of the value's own TTL.
func TestValueTTL_ScalesRefreshAfter(t *testing.T) {
	inFakeTime(t, func(t *testing.T, _ *miniredis.Miniredis, dial func() *cache.Client) {
		m, client := newFlakySource("10s"), dial()
		c := mustNew(t, client, "row", m.load, cache.Policy{TTL: time.Hour, RefreshAfter: 0.5, Jitter: cache.Off}, byValue)
		for range 600 { // a minute
			if r, err := c.GetResult(t.Context(), 1); r.Value != "10s" || err != nil || r.Why != cache.WhyHit && m.loads.Load() > 1 {
				t.Fatalf("%+v, %v", r, err)
			}
			client.Idle(t)
			time.Sleep(100 * time.Millisecond)
		}
		if n := m.loads.Load(); n < 11 || n > 13 {
			t.Errorf("%d loads in a minute, want one each 5 s", n)
		}
	})
}

// A process without the compression option can still read the value.
func TestLargeValue_IsCompressedInRedis(t *testing.T) {
	w := newWorld(t)
	large, noise := strings.Repeat("all work and no play ", 1000), ""
	for n := range 1000 {
		noise += string(rune(0x4e00 + n*7919%20000))
	}
	packs := w.instance(t, func(s *setup) { s.policy.CompressAbove = 1000 })
	plain := w.instance(t, func(s *setup) { s.policy.MaxValueBytes = 50_000 })
	for key, value := range map[string]string{"large": large, "small": "small", "empty": "", "noise": noise} {
		w.put(key, value)
		packs.mustGet(t, key, value)
		packs.client.Idle(t)
		packs.mustGet(t, key, value)
		plain.mustGetFrom(t, key, value, cache.TierRedis)
		raw := len(w.raw(t, packs, key))
		if key == "large" && raw > 1000 || key != "large" && raw < len(value) {
			t.Errorf("%s: %d bytes are stored for %d", key, raw, len(value))
		}
		mustDo(t, packs.Set(t.Context(), key, value))
		plain.client.DropLocal()
		plain.mustGetFrom(t, key, value, cache.TierRedis)
	}

	few := w.instance(t, func(s *setup) { s.policy.CompressAbove, s.policy.MaxValueBytes = 100, 500 })
	mustDo(t, few.Set(t.Context(), "few", strings.Repeat("x", 400)))
	few.client.DropLocal()
	few.mustGetFrom(t, "few", strings.Repeat("x", 400), cache.TierRedis)

	// A value that decompresses beyond the size limit, and a corrupt one.
	mustDo(t, packs.Set(t.Context(), "bomb", strings.Repeat("x", 500_000)))
	raw := w.raw(t, packs, "large")
	mustDo(t, w.server.Admin().Set(t.Context(), plain.PhysicalKey(t, "large"), raw[:len(raw)-20]+strings.Repeat("z", 20), time.Minute).Err())
	w.put("bomb", v1)
	w.put("large", v1)
	plain.client.DropLocal()
	plain.mustGetFrom(t, "bomb", v1, cache.TierLoader)
	plain.mustGetFrom(t, "large", v1, cache.TierLoader)
	if s := plain.Stats(); s.DecodeErrors != 2 {
		t.Errorf("%d errors are counted, want 2", s.DecodeErrors)
	}
}
