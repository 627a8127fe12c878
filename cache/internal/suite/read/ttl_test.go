package read

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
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
	in := OpenPeer(t, NewNamespace(t))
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
			c, err := cache.New(in.Client, "refused", NewRecords().Load, f.policy(bad))
			var wrong *cache.ConfigError
			if !errors.As(err, &wrong) || wrong.Field != field || wrong.Value != bad || wrong.Remedy == "" || c != nil {
				t.Errorf("%s = %v: got %v, %v; want a *cache.ConfigError for it", field, bad, c, err)
			}
		}
	}
	if _, err := cache.New(in.Client, "refused", NewRecords().Load, cache.Policy{TTL: time.Millisecond}); err != nil {
		t.Errorf("after all refusals: %v; the name should still be free", err)
	}
}

// caseTTLTiny checks that an entry with a TTL near one millisecond replaces its predecessor and expires, in
// both tiers.
func caseTTLTiny(t *testing.T) {
	for _, ttl := range []time.Duration{time.Millisecond, 1500 * time.Microsecond} {
		for _, jitter := range []float64{cache.Off, 0.5} {
			t.Run(fmt.Sprintf("%v/%v", ttl, jitter), func(t *testing.T) {
				namespace := NewNamespace(t)
				source := NewRecords("k")
				long := NewCache(t, OpenPeer(t, namespace), source.Load, cache.Policy{TTL: time.Minute, LocalTTL: cache.Off})
				in := OpenPeer(t, namespace)
				tiny := NewCache(t, in, source.Load, cache.Policy{TTL: ttl, NegativeTTL: ttl, Jitter: jitter})
				physical := PhysicalKey(t, tiny, "k")
				ends := func(what string, after int) {
					t.Helper()
					if ms := PTTLOf(t, physical); ms == -1 || ms > 2 {
						t.Fatalf("PTTL is %d after %s", ms, what)
					}
					Eventually(t, what+" ends in Redis", func() bool { return Existing(t, physical) == 0 })
					if row, err := tiny.Get(t.Context(), "k"); after > 0 && (err != nil || row.Version != after) {
						t.Fatalf("got %v, %v when %s had ended", row, err, what)
					}
					AwaitIdle(t, in.Client)
				}
				for range 10 {
					if err := long.Set(t.Context(), "k", Record{Key: "k", Version: 7}); err != nil {
						t.Fatal(err)
					}
					if row, err := tiny.Get(t.Context(), "k"); err != nil || row.Version != 7 {
						t.Fatalf("the old value: %v, %v", row, err)
					}
					if err := tiny.Set(t.Context(), "k", Record{Key: "k", Version: 8}); err != nil {
						t.Fatal(err)
					}
					ends("a Set", 1)
					ends("a fill", 1)
				}
				source.Write("k", 0)
				if _, err := tiny.Get(t.Context(), "k"); err != cache.ErrNotFound {
					Eventually(t, "the value ends", func() bool { _, err := tiny.Get(t.Context(), "k"); return err == cache.ErrNotFound })
				}
				AwaitIdle(t, in.Client)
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
		in, source := OpenPeer(t, NewNamespace(t)), NewRecords(keys[:100]...) // the other half is absent
		rows := NewCache(t, in, source.Load, cache.Policy{TTL: 10 * time.Minute, NegativeTTL: 10 * time.Minute, Jitter: jitter})
		if _, err := rows.GetMany(t.Context(), keys); err != nil {
			t.Fatal(err)
		}
		AwaitIdle(t, in.Client)
		shortest, longest := int64(1<<62), int64(0)
		for _, key := range keys {
			ms := PTTLOf(t, PhysicalKey(t, rows, key))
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
	in, source := OpenPeer(t, NewNamespace(t)), NewRecords()
	rows := NewCache(t, in, source.Load, cache.Policy{TTL: time.Minute, NegativeTTL: cache.Off})
	for call := 1; call <= 3; call++ {
		if r, err := rows.GetResult(t.Context(), "k"); err != cache.ErrNotFound || r.Tier != cache.TierLoader || source.Calls() != call {
			t.Errorf("call %d: %+v, %v, %d loads", call, r, err, source.Calls())
		}
		AwaitIdle(t, in.Client)
		if Existing(t, PhysicalKey(t, rows, "k")) != 0 {
			t.Error("an entry remains in Redis")
		}
	}
	source.Write("k", 1)
	if row, err := rows.Get(t.Context(), "k"); err != nil || row.Version != 1 {
		t.Errorf("got %v, %v after the row was made", row, err)
	}
}

// caseTTLLocalOff checks that Redis serves all hits if there is no local tier.
func caseTTLLocalOff(t *testing.T) {
	in, source := OpenPeer(t, NewNamespace(t)), NewRecords("k")
	rows := NewCache(t, in, source.Load, cache.Policy{TTL: time.Minute, LocalTTL: cache.Off})
	if err := rows.Set(t.Context(), "k", Record{Key: "k", Version: 7}); err != nil {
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
	namespace := NewNamespace(t)
	policy := cache.Policy{TTL: 600 * time.Millisecond, LocalTTL: 600 * time.Millisecond, Jitter: cache.Off}
	seed := NewCache(t, OpenPeer(t, namespace), NewRecords().Load, policy)
	in, source := OpenPeer(t, namespace), NewRecords("k")
	rows := NewCache(t, in, source.Load, policy)
	physical := PhysicalKey(t, rows, "k")
	for try := 1; ; try++ {
		if err := seed.Set(t.Context(), "k", Record{Key: "k", Version: 7}); err != nil {
			t.Fatal(err)
		}
		Eventually(t, "most of the TTL passed", func() bool { return PTTLOf(t, physical) < 300 })
		if r, _ := rows.GetResult(t.Context(), "k"); r.Value.Version == 7 && r.Tier == cache.TierRedis {
			break
		}
		if AwaitIdle(t, in.Client); try == 20 {
			t.Fatal("each read came after the end of the TTL")
		}
		if err := rows.Invalidate(t.Context(), "k"); err != nil {
			t.Fatal(err)
		}
	}
	hit := false
	Eventually(t, "Redis drops the entry", func() bool {
		gone := Existing(t, physical) == 0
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

func TestRule9_TTLBoundsStaleness(t *testing.T) {
	const ttl = time.Minute
	run := func(name string, test func(t *testing.T, w *World)) {
		t.Run(name, func(t *testing.T) { InFakeWorld(t, test) })
	}
	for name, jitter := range map[string]float64{"default": 0, "half": 0.5, "off": cache.Off} {
		run("jitter only shortens, "+name, func(t *testing.T, w *World) {
			a := w.Instance(t, func(s *Setup) { s.Policy = cache.Policy{TTL: ttl, Jitter: jitter} })
			keys := Bulk("k", 100)
			for _, key := range keys {
				w.Put(key, V1)
			}
			if m, err := a.GetMany(t.Context(), keys); len(m) != len(keys) || err != nil {
				t.Fatal(len(m), err)
			}
			synctest.Wait()
			least, most := ttl, time.Duration(0)
			for _, key := range keys {
				d := a.PTTL(t, key)
				least, most = min(least, d), max(most, d)
			}
			width := time.Duration(max(0, a.Policy().Jitter) * float64(ttl))
			if most > ttl || least < ttl-width || most-least < width/2 {
				t.Errorf("TTLs from %v to %v, want them spread over most of %v to %v", least, most, ttl-width, ttl)
			}
		})
	}
	for name, change := range Changes {
		run("reads do not extend it after "+name, func(t *testing.T, w *World) {
			a := w.Instance(t, LocalTTL(cache.Off), LongDegradedTTL)
			MustDo(t, change(t.Context(), w, a, "k", V1))
			a.MustGet(t, "k", V1)
			synctest.Wait()
			want := a.PTTL(t, "k") - 5*time.Second
			for range 5 {
				time.Sleep(time.Second)
				a.MustGetFrom(t, "k", V1, cache.TierRedis)
			}
			if d := a.PTTL(t, "k"); d != want {
				t.Errorf("the TTL is %v after five reads, want %v", d, want)
			}
		})
	}
	run("a negative entry has its own", func(t *testing.T, w *World) {
		a := w.Instance(t, func(s *Setup) { s.Policy.NegativeTTL, s.Policy.Jitter = 20*time.Second, cache.Off })
		if _, err := a.Get(t.Context(), "none"); !errors.Is(err, cache.ErrNotFound) {
			t.Error(err)
		}
		synctest.Wait()
		if d := a.PTTL(t, "none"); d != 20*time.Second {
			t.Errorf("the TTL is %v, want 20s", d)
		}
	})
	// Each function stores a key in Redis, and returns the instance that holds a local copy.
	for name, store := range map[string]func(t *testing.T, filler, reader *Instance, key string) *Instance{
		"loaded": func(t *testing.T, filler, _ *Instance, key string) *Instance {
			filler.MustGetFrom(t, key, V1, cache.TierLoader)
			return filler
		},
		"written": func(t *testing.T, filler, _ *Instance, key string) *Instance {
			MustDo(t, filler.Set(t.Context(), key, V1))
			return filler
		},
		"read in a batch": func(t *testing.T, filler, reader *Instance, key string) *Instance {
			filler.MustGetFrom(t, key, V1, cache.TierLoader)
			synctest.Wait()
			_, err := reader.GetMany(t.Context(), []string{key, "none"})
			MustDo(t, err)
			return reader
		},
	} {
		run("local never outlives Redis, "+name, func(t *testing.T, w *World) {
			// With a bus, only the jittered expiry in Redis limits the local entries.
			filler := w.Instance(t, WithHeartbeat(time.Second), func(s *Setup) { s.Policy = cache.Policy{TTL: 1500 * time.Millisecond, Jitter: 0.5} })
			reader := w.Instance(t, WithHeartbeat(time.Second))
			filler.AwaitLive(t)
			reader.AwaitLive(t)
			for _, key := range Bulk("k", 20) {
				w.Put(key, V1)
				holder := store(t, filler, reader, key)
				synctest.Wait()
				holder.MustExpireWithRedis(t, key, V1)
			}
		})
	}
}
