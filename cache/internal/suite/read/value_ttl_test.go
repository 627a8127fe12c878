package read

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/alicebob/miniredis/v2"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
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
		InFakeTime(t, func(t *testing.T, _ *miniredis.Miniredis, dial func() *cache.Client) {
			m := NewFlakySource("6s")
			client := dial()
			c := MustNew(t, client, "row", m.Load, exact, byValue) // a minute, and stale for ten seconds
			CheckGet(t, c, m, 1, "6s", false, cache.WhyMiss, 1)
			AwaitIdle(t, client)
			m.Fails(errFlaky)
			look := func(at time.Duration, stale bool, why cache.Why, loads int64) {
				t.Helper()
				time.Sleep(at)
				if tier == cache.TierRedis {
					DropLocal(client)
				}
				CheckGet(t, c, m, 1, "6s", stale, why, loads)
				AwaitIdle(t, client)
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
		InFakeTime(t, func(t *testing.T, server *miniredis.Miniredis, dial func() *cache.Client) {
			m, client := NewFlakySource("1s"), dial()
			c := MustNew(t, client, "row", m.Load, exact, byValue)
			holds := func(what string, want bool) {
				t.Helper()
				AwaitIdle(t, client)
				if server.Exists(PhysicalKey(t, c, 1)) != want {
					t.Errorf("%s, %s: in Redis: %v", row, what, !want)
				}
			}
			CheckGet(t, c, m, 1, "1s", false, cache.WhyMiss, 1)
			holds("before", true)
			m.Put(row)
			time.Sleep(1050 * time.Millisecond) // it may be served stale
			CheckGet(t, c, m, 1, row, false, cache.WhyMiss, 2)
			holds("after its load", false)
			CheckGet(t, c, m, 1, row, false, cache.WhyMiss, 3)

			MustDo(t, c.Set(t.Context(), 1, "1m"))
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
	InFakeTime(t, func(t *testing.T, server *miniredis.Miniredis, dial func() *cache.Client) {
		m, client := NewFlakySource("87600h"), dial()
		c := MustNew(t, client, "row", m.Load, cache.Policy{TTL: time.Minute}, byValue)
		CheckGet(t, c, m, 1, "87600h", false, cache.WhyMiss, 1)
		AwaitIdle(t, client)
		if ttl := server.TTL(PhysicalKey(t, c, 1)); ttl > time.Minute || ttl < 50*time.Second {
			t.Errorf("it lives for %v", ttl)
		}
	})
}

// RefreshAfter is a fraction of the value's own TTL.
func TestValueTTL_ScalesRefreshAfter(t *testing.T) {
	InFakeTime(t, func(t *testing.T, _ *miniredis.Miniredis, dial func() *cache.Client) {
		m, client := NewFlakySource("10s"), dial()
		c := MustNew(t, client, "row", m.Load, cache.Policy{TTL: time.Hour, RefreshAfter: 0.5, Jitter: cache.Off}, byValue)
		for range 600 { // a minute
			if r, err := c.GetResult(t.Context(), 1); r.Value != "10s" || err != nil || r.Why != cache.WhyHit && m.Loads.Load() > 1 {
				t.Fatalf("%+v, %v", r, err)
			}
			AwaitIdle(t, client)
			time.Sleep(100 * time.Millisecond)
		}
		if n := m.Loads.Load(); n < 11 || n > 13 {
			t.Errorf("%d loads in a minute, want one each 5 s", n)
		}
	})
}

// A process without the compression option can still read the value.
func TestLargeValue_IsCompressedInRedis(t *testing.T) {
	w := NewWorld(t)
	large, noise := strings.Repeat("all work and no play ", 1000), ""
	for n := range 1000 {
		noise += string(rune(0x4e00 + n*7919%20000))
	}
	packs := w.Instance(t, func(s *Setup) { s.Policy.CompressAbove = 1000 })
	plain := w.Instance(t, func(s *Setup) { s.Policy.MaxValueBytes = 50_000 })
	for key, value := range map[string]string{"large": large, "small": "small", "empty": "", "noise": noise} {
		w.Put(key, value)
		packs.MustGet(t, key, value)
		AwaitIdle(t, packs.Client)
		packs.MustGet(t, key, value)
		plain.MustGetFrom(t, key, value, cache.TierRedis)
		raw := len(w.Raw(t, packs, key))
		if key == "large" && raw > 1000 || key != "large" && raw < len(value) {
			t.Errorf("%s: %d bytes are stored for %d", key, raw, len(value))
		}
		MustDo(t, packs.Set(t.Context(), key, value))
		DropLocal(plain.Client)
		plain.MustGetFrom(t, key, value, cache.TierRedis)
	}

	few := w.Instance(t, func(s *Setup) { s.Policy.CompressAbove, s.Policy.MaxValueBytes = 100, 500 })
	MustDo(t, few.Set(t.Context(), "few", strings.Repeat("x", 400)))
	DropLocal(few.Client)
	few.MustGetFrom(t, "few", strings.Repeat("x", 400), cache.TierRedis)

	// The size limit applies only to writes, so that lowering it loses no value. A corrupt one is loaded again.
	aboveLimit := strings.Repeat("x", 500_000)
	MustDo(t, packs.Set(t.Context(), "above the limit", aboveLimit))
	raw := w.Raw(t, packs, "large")
	MustDo(t, w.Server.Admin().Set(t.Context(), plain.PhysicalKey(t, "large"), raw[:len(raw)-20]+strings.Repeat("z", 20), time.Minute).Err())
	w.Put("large", V1)
	DropLocal(plain.Client)
	plain.MustGetFrom(t, "above the limit", aboveLimit, cache.TierRedis)
	plain.MustGetFrom(t, "large", V1, cache.TierLoader)
	if s := plain.Stats(); s.DecodeErrors != 1 {
		t.Errorf("%d errors are counted, want 1", s.DecodeErrors)
	}
}
