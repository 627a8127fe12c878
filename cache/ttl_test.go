package cache_test

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/servertime"
)

// A TTL that is zero, negative or below a millisecond could create an entry that never expires. Every entry
// has a TTL, and an invalid one is rejected with the name of its field.
func TestTTL_EveryEntryExpires(t *testing.T) {
	redistest.Slow(t)
	t.Run("Refused", caseTTLRefused)
	t.Run("Tiny", caseTTLTiny)
	t.Run("Jitter", caseTTLJitter)
	t.Run("NegativeOff", caseTTLNegativeOff)
	t.Run("LocalOff", caseTTLLocalOff)
	t.Run("LocalEndsWithRedis", caseTTLLocalEndsWithRedis)
}

// caseTTLRefused checks that New rejects an invalid TTL with the field and a remedy, and has no other effect.
func caseTTLRefused(t *testing.T) {
	in := openPeer(t, newNamespace(t))
	past := time.Until(time.Now().Add(-time.Hour))
	fields := map[string]struct {
		policy func(time.Duration) cache.Policy
		bad    []time.Duration
	}{
		"Policy.TTL": {
			func(d time.Duration) cache.Policy { return cache.Policy{TTL: d} },
			[]time.Duration{-2, -1, 0, 500 * time.Microsecond, time.Millisecond - 1, past, 1<<63 - 1, -1 << 63},
		},
		"Policy.LocalTTL": {
			func(d time.Duration) cache.Policy { return cache.Policy{TTL: time.Minute, LocalTTL: d} },
			[]time.Duration{-2, 500 * time.Microsecond, time.Millisecond - 1, past, time.Minute + 1, 1<<63 - 1, -1 << 63},
		},
		"Policy.NegativeTTL": {
			func(d time.Duration) cache.Policy { return cache.Policy{TTL: time.Minute, NegativeTTL: d} },
			[]time.Duration{-2, 500 * time.Microsecond, time.Millisecond - 1, past, 1<<63 - 1, -1 << 63},
		},
	}
	for field, f := range fields {
		for _, bad := range f.bad {
			c, err := cache.New(in.Client, "refused", newRecords().load, f.policy(bad))
			var wrong *cache.ConfigError
			if !errors.As(err, &wrong) || wrong.Field != field || wrong.Value != bad || wrong.Remedy == "" || c != nil {
				t.Errorf("%s = %v: got %v, %v; want a *cache.ConfigError for it", field, bad, c, err)
			}
		}
	}
	if _, err := cache.New(in.Client, "refused", newRecords().load, cache.Policy{TTL: time.Millisecond}); err != nil {
		t.Errorf("after all refusals: %v; the name should still be free", err)
	}
}

// caseTTLTiny checks that an entry with a TTL near one millisecond replaces its predecessor and expires, in
// both tiers.
func caseTTLTiny(t *testing.T) {
	for _, ttl := range []time.Duration{time.Millisecond, 1500 * time.Microsecond} {
		for _, jitter := range []float64{cache.Off, 0.5} {
			t.Run(fmt.Sprintf("%v/%v", ttl, jitter), func(t *testing.T) {
				namespace := newNamespace(t)
				source := newRecords("k")
				long := newCache(t, openPeer(t, namespace), source.load, cache.Policy{TTL: time.Minute, LocalTTL: cache.Off})
				in := openPeer(t, namespace)
				tiny := newCache(t, in, source.load, cache.Policy{TTL: ttl, NegativeTTL: ttl, Jitter: jitter})
				physical := tiny.PhysicalKey(t, "k")
				ends := func(what string, after int) {
					t.Helper()
					if ms := pttlOf(t, physical); ms == -1 || ms > 2 {
						t.Fatalf("PTTL is %d after %s", ms, what)
					}
					eventually(t, what+" ends in Redis", func() bool { return existing(t, physical) == 0 })
					if row, err := tiny.Get(t.Context(), "k"); after > 0 && (err != nil || row.Version != after) {
						t.Fatalf("got %v, %v when %s had ended", row, err, what)
					}
					in.Idle(t)
				}
				for range 10 {
					if err := long.Set(t.Context(), "k", record{"k", 7}); err != nil {
						t.Fatal(err)
					}
					if row, err := tiny.Get(t.Context(), "k"); err != nil || row.Version != 7 {
						t.Fatalf("the old value: %v, %v", row, err)
					}
					if err := tiny.Set(t.Context(), "k", record{"k", 8}); err != nil {
						t.Fatal(err)
					}
					ends("a Set", 1)
					ends("a fill", 1)
				}
				source.write("k", 0)
				if _, err := tiny.Get(t.Context(), "k"); err != cache.ErrNotFound {
					eventually(t, "the value ends", func() bool { _, err := tiny.Get(t.Context(), "k"); return err == cache.ErrNotFound })
				}
				in.Idle(t)
				ends("a negative fill", 0)
				if s := tiny.Stats(); s.FillErrors > 0 {
					t.Errorf("%d fills were refused by Redis", s.FillErrors)
				}
			})
		}
	}
}

// caseTTLJitter checks that jitter only shortens a TTL, by at most its fraction, and can be disabled.
func caseTTLJitter(t *testing.T) {
	keys := make([]string, 200)
	for i := range keys {
		keys[i] = fmt.Sprint(i)
	}
	const slack = 20_000 // ms; for the delay until PTTL is read
	for jitter, least := range map[float64]int64{0.5: 300_000 - slack, 0: 540_000 - slack, cache.Off: 600_000 - slack} {
		in, source := openPeer(t, newNamespace(t)), newRecords(keys[:100]...) // the other half is absent
		rows := newCache(t, in, source.load, cache.Policy{TTL: 10 * time.Minute, NegativeTTL: 10 * time.Minute, Jitter: jitter})
		if _, err := rows.GetMany(t.Context(), keys); err != nil {
			t.Fatal(err)
		}
		in.Idle(t)
		shortest, longest := int64(1<<62), int64(0)
		for _, key := range keys {
			ms := pttlOf(t, rows.PhysicalKey(t, key))
			shortest, longest = min(shortest, ms), max(longest, ms)
		}
		if shortest < least || longest > 600_000 {
			t.Errorf("jitter %v: PTTL from %d to %d ms, want %d to 600000", jitter, shortest, longest, least)
		}
		if jitter == 0.5 && longest-shortest < 100_000 {
			t.Errorf("jitter %v: PTTL from %d to %d ms, want them far apart", jitter, shortest, longest)
		}
	}
}

// caseTTLNegativeOff checks that neither the absence nor its lease is retained.
func caseTTLNegativeOff(t *testing.T) {
	in, source := openPeer(t, newNamespace(t)), newRecords()
	rows := newCache(t, in, source.load, cache.Policy{TTL: time.Minute, NegativeTTL: cache.Off})
	for call := 1; call <= 3; call++ {
		if r, err := rows.GetResult(t.Context(), "k"); err != cache.ErrNotFound || r.Tier != cache.TierLoader || source.calls() != call {
			t.Errorf("call %d: %+v, %v, %d loads", call, r, err, source.calls())
		}
		in.Idle(t)
		if existing(t, rows.PhysicalKey(t, "k")) != 0 {
			t.Error("an entry remains in Redis")
		}
	}
	source.write("k", 1)
	if row, err := rows.Get(t.Context(), "k"); err != nil || row.Version != 1 {
		t.Errorf("got %v, %v after the row was made", row, err)
	}
}

// caseTTLLocalOff checks that Redis serves all hits if there is no local tier.
func caseTTLLocalOff(t *testing.T) {
	in, source := openPeer(t, newNamespace(t)), newRecords("k")
	rows := newCache(t, in, source.load, cache.Policy{TTL: time.Minute, LocalTTL: cache.Off})
	if err := rows.Set(t.Context(), "k", record{"k", 7}); err != nil {
		t.Fatal(err)
	}
	for range 3 {
		if r, err := rows.GetResult(t.Context(), "k"); err != nil || r.Value.Version != 7 || r.Tier != cache.TierRedis {
			t.Errorf("got %+v, %v; want it from Redis", r, err)
		}
	}
	if s := rows.Stats(); s.LocalHits+s.LocalFills > 0 {
		t.Errorf("the local tier is off, and counts: %+v", s)
	}
}

// caseTTLLocalEndsWithRedis checks that a local copy does not outlive its Redis entry.
func caseTTLLocalEndsWithRedis(t *testing.T) {
	namespace := newNamespace(t)
	policy := cache.Policy{TTL: 600 * time.Millisecond, LocalTTL: 600 * time.Millisecond, Jitter: cache.Off}
	seed := newCache(t, openPeer(t, namespace), newRecords().load, policy)
	in, source := openPeer(t, namespace), newRecords("k")
	rows := newCache(t, in, source.load, policy)
	physical := rows.PhysicalKey(t, "k")
	for try := 1; ; try++ {
		if err := seed.Set(t.Context(), "k", record{"k", 7}); err != nil {
			t.Fatal(err)
		}
		eventually(t, "most of the TTL passed", func() bool { return pttlOf(t, physical) < 300 })
		if r, _ := rows.GetResult(t.Context(), "k"); r.Value.Version == 7 && r.Tier == cache.TierRedis {
			break
		}
		if in.Idle(t); try == 20 {
			t.Fatal("each read came after the end of the TTL")
		}
		if err := rows.Invalidate(t.Context(), "k"); err != nil {
			t.Fatal(err)
		}
	}
	hit := false
	eventually(t, "Redis drops the entry", func() bool {
		gone := existing(t, physical) == 0
		r, err := rows.GetResult(t.Context(), "k")
		hit = hit || r.Tier == cache.TierLocal && r.Value.Version == 7
		if gone && (err != nil || r.Value.Version != 1) {
			t.Fatalf("Redis has dropped the entry, and Get gives %+v, %v", r, err)
		}
		return gone || r.Value.Version == 1
	})
	if !hit {
		t.Error("there was no local hit, so nothing was tested")
	}
}

// pttl returns the time for which Redis keeps a key. It is negative for a missing key.
func (i *instance) pttl(t *testing.T, key string) time.Duration {
	t.Helper()
	d, err := i.rdb.PTTL(t.Context(), i.PhysicalKey(t, key)).Result()
	mustDo(t, err)
	return d
}

// mustExpireWithRedis advances fake time to the expiry of a key in Redis. The local tier must serve the
// value until its safety margin of one clock tick begins, and no longer once Redis has dropped the key.
func (i *instance) mustExpireWithRedis(t *testing.T, key, value string) {
	t.Helper()
	const margin = servertime.Tick + 2*time.Millisecond // one for rounding in Redis, and one for assumed clock drift
	time.Sleep(i.pttl(t, key) - margin)
	i.mustGetFrom(t, key, value, cache.TierLocal)
	time.Sleep(margin)
	if d := i.pttl(t, key); d >= 0 {
		t.Fatalf("Redis keeps %q for another %v", key, d)
	}
	r, err := i.GetResult(t.Context(), key)
	if r.Tier != cache.TierLoader || err != nil {
		t.Errorf("GetResult(%q) = %q from %v, %v when Redis drops the key; want a load", key, r.Value, r.Tier, err)
	}
}

func TestRule9_TTLBoundsStaleness(t *testing.T) {
	const ttl = time.Minute
	run := func(name string, test func(t *testing.T, w *world)) {
		t.Run(name, func(t *testing.T) { inFakeWorld(t, test) })
	}
	for name, jitter := range map[string]float64{"default": 0, "half": 0.5, "off": cache.Off} {
		run("jitter only shortens, "+name, func(t *testing.T, w *world) {
			a := w.instance(t, func(s *setup) { s.policy = cache.Policy{TTL: ttl, Jitter: jitter} })
			keys := bulk("k", 100)
			for _, key := range keys {
				w.put(key, v1)
			}
			if m, err := a.GetMany(t.Context(), keys); len(m) != len(keys) || err != nil {
				t.Fatal(len(m), err)
			}
			synctest.Wait()
			least, most := ttl, time.Duration(0)
			for _, key := range keys {
				d := a.pttl(t, key)
				least, most = min(least, d), max(most, d)
			}
			width := time.Duration(max(0, a.Policy().Jitter) * float64(ttl))
			if most > ttl || least < ttl-width || most-least < width/2 {
				t.Errorf("TTLs from %v to %v, want them spread over most of %v to %v", least, most, ttl-width, ttl)
			}
		})
	}
	for name, change := range changes {
		run("reads do not extend it after "+name, func(t *testing.T, w *world) {
			a := w.instance(t, localTTL(cache.Off))
			mustDo(t, change(t.Context(), w, a, "k", v1))
			a.mustGet(t, "k", v1)
			synctest.Wait()
			want := a.pttl(t, "k") - 5*time.Second
			for range 5 {
				time.Sleep(time.Second)
				a.mustGetFrom(t, "k", v1, cache.TierRedis)
			}
			if d := a.pttl(t, "k"); d != want {
				t.Errorf("the TTL is %v after five reads, want %v", d, want)
			}
		})
	}
	run("a negative entry has its own", func(t *testing.T, w *world) {
		a := w.instance(t, func(s *setup) { s.policy.NegativeTTL, s.policy.Jitter = 20*time.Second, cache.Off })
		if _, err := a.Get(t.Context(), "none"); !errors.Is(err, cache.ErrNotFound) {
			t.Error(err)
		}
		synctest.Wait()
		if d := a.pttl(t, "none"); d != 20*time.Second {
			t.Errorf("the TTL is %v, want 20s", d)
		}
	})
	// Each function stores a key in Redis, and returns the instance that holds a local copy.
	for name, store := range map[string]func(t *testing.T, filler, reader *instance, key string) *instance{
		"loaded": func(t *testing.T, filler, _ *instance, key string) *instance {
			filler.mustGetFrom(t, key, v1, cache.TierLoader)
			return filler
		},
		"written": func(t *testing.T, filler, _ *instance, key string) *instance {
			mustDo(t, filler.Set(t.Context(), key, v1))
			return filler
		},
		"read in a batch": func(t *testing.T, filler, reader *instance, key string) *instance {
			filler.mustGetFrom(t, key, v1, cache.TierLoader)
			synctest.Wait()
			_, err := reader.GetMany(t.Context(), []string{key, "none"})
			mustDo(t, err)
			return reader
		},
	} {
		run("local never outlives Redis, "+name, func(t *testing.T, w *world) {
			// With a bus, only the jittered expiry in Redis limits the local entries.
			filler := w.instance(t, withHeartbeat(time.Second), func(s *setup) { s.policy = cache.Policy{TTL: 1500 * time.Millisecond, Jitter: 0.5} })
			reader := w.instance(t, withHeartbeat(time.Second))
			filler.awaitLive(t)
			reader.awaitLive(t)
			for _, key := range bulk("k", 20) {
				w.put(key, v1)
				holder := store(t, filler, reader, key)
				synctest.Wait()
				holder.mustExpireWithRedis(t, key, v1)
			}
		})
	}
}
