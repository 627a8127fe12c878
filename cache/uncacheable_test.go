package cache_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// Tests of values that cannot be cached, or not in every tier.

// A flight whose fill is delayed must not serve its value for longer than the local tier could, because
// another process may have invalidated it.
func TestGet_CompletedFlightExpiresWithLocalTTL(t *testing.T) {
	onBothTransports(t, func(t *testing.T, valved func(*setup)) {
		for name, local := range map[string]time.Duration{"no local tier": cache.Off, "a short one": 50 * time.Millisecond} {
			t.Run(name, func(t *testing.T) {
				w := newWorld(t)
				a, b := w.instance(t, valved, localTTL(local)), w.instance(t)
				w.warmUp(t, a)
				w.put("k", v1)
				held, first := w.startHeld(t, a, "k")
				fill := a.valve.before(t, aScript)
				held.open()
				receive(t, "the answer", first).must(t, v1)
				fill.await(t, "the fill")
				w.change(t, b, "k", v2)
				loads := w.loads()
				if local != cache.Off {
					time.Sleep(local) // the staleness bound for other processes
				}
				second := a.startGet(t.Context(), "k")
				eventually(t, "the second read loads or joins", func() bool { return w.loads() > loads || a.Stats().Joined > 0 })
				if a.Stats().Joined > 0 {
					t.Error("the second read joined the expired flight")
				}
				fill.open()
				receive(t, "the second answer", second).must(t, v2)
			})
		}
	})
}

// A value that is too large to store must not leave its predecessor in either tier.
func TestLargeValue_OversizedValueRemovesTheOlderOne(t *testing.T) {
	redistest.Slow(t)
	small, large := strings.Repeat("s", 10), strings.Repeat("l", 50_000)
	for name, limit := range map[string]func(*cache.Policy){
		"for the local tier": func(p *cache.Policy) { p.LocalBytes, p.LocalEntries = 20_000, 100 },
		"for any":            func(p *cache.Policy) { p.MaxValueBytes = 20_000 },
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			i := w.instance(t, func(s *setup) {
				s.policy = cache.Policy{TTL: time.Minute, Jitter: cache.Off, RefreshAfter: 0.01, StaleTTL: time.Minute}
				limit(&s.policy)
			})
			w.put("k", small)
			i.mustGet(t, "k", small)
			i.client.Idle(t)
			w.put("k", large)
			eventually(t, "the refresh has loaded it", func() bool {
				_, err := i.Get(t.Context(), "k")
				mustDo(t, err)
				return w.loads() > 1
			})
			i.client.Idle(t)
			loads := w.loads()
			for range 5 {
				i.mustGet(t, "k", large)
			}
			i.client.Idle(t)
			if name == "for any" {
				w.lacks(t, i, "k", small)
				if n := i.Stats().TooLarge; n < 5 {
					t.Errorf("%d are counted", n)
				}
			} else if n := w.loads() - loads; n != 0 {
				t.Errorf("%d loads of a value that is in Redis", n)
			}
			if err := i.Set(t.Context(), "k", large); errors.Is(err, cache.ErrNotKept) != (name == "for any") {
				t.Errorf("Set: %v", err)
			}
		})
	}
}

// The negative entry is too short-lived for the local tier, but must still remove the previous value.
func TestNotFound_ShortLivedEntryRemovesTheStaleValue(t *testing.T) {
	w := newWorld(t)
	var disconnect atomic.Bool
	i := w.instance(t, withHeartbeat(fastHeartbeat), func(s *setup) {
		s.policy = cache.Policy{TTL: 100 * time.Millisecond, Jitter: cache.Off, NegativeTTL: 5 * time.Millisecond, StaleTTL: time.Minute}
		s.loader = func(ctx context.Context, keys []string) (map[string]string, error) {
			if disconnect.Load() {
				return nil, errDatabase
			}
			return w.load(ctx, keys)
		}
	})
	i.awaitLive(t)
	w.put("k", v1)
	i.mustGet(t, "k", v1)
	i.client.Idle(t)
	w.mu.Lock()
	delete(w.rows, "k")
	w.mu.Unlock()
	eventually(t, "the row is gone", func() bool { _, err := i.Get(t.Context(), "k"); return errors.Is(err, cache.ErrNotFound) })
	i.client.Idle(t)
	disconnect.Store(true)
	eventually(t, "the negative entry expires", func() bool { _, err := i.Get(t.Context(), "k"); return !errors.Is(err, cache.ErrNotFound) })
	if r, err := i.GetResult(t.Context(), "k"); !errors.Is(err, errDatabase) {
		t.Errorf("%+v, %v; want the error of the database", r, err)
	}
}

// The batch's round trips take longer than LeaseTTL, and its values must still be cached.
func TestBatch_LargeBatchOutlastsItsLeaseTTL_Long(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	const n = 20_000 // taking all leases up front needs 40 round trips, which exceeds their TTL
	server := redistest.Start(t)
	proxy := redistest.NewProxy(t, server.Addr())
	w := newWorldOn(t, server)
	var calls, loads atomic.Int64
	i := w.instance(t, through(proxy), func(s *setup) {
		s.policy.LeaseTTL, s.policy.LocalTTL = 5*time.Second, cache.Off
		s.loader = func(_ context.Context, keys []string) (map[string]string, error) {
			calls.Add(1)
			loads.Add(int64(len(keys)))
			rows := make(map[string]string, len(keys))
			for _, key := range keys {
				rows[key] = v1
			}
			return rows, nil
		}
	})
	proxy.Delay(redistest.ToClient, 160*time.Millisecond)
	keys := make([]string, n)
	values := make(map[string]string, n)
	for at := range keys {
		keys[at] = fmt.Sprint("k", at)
		values[fmt.Sprint("s", at)] = v1
	}
	got, err := i.GetMany(t.Context(), append(keys, keys[:100]...))
	if len(got) != n || err != nil {
		t.Fatalf("%d values, %v", len(got), err)
	}
	i.client.Idle(t)
	if s := i.Stats(); loads.Load() != n || s.Fills != n || s.FillsRefused != 0 {
		t.Errorf("%d loads in %d calls, %d fills, %d refused; want %d loads, all cached", loads.Load(), calls.Load(), s.Fills, s.FillsRefused, n)
	}
	mustDo(t, i.SetMany(t.Context(), values))
}

// A loader that ignores its context counts as a running load until it returns.
func TestRefresh_HoldsItsSlotUntilTheLoaderReturns(t *testing.T) {
	w := newWorld(t)
	var running, most atomic.Int64
	var hang atomic.Bool
	release := make(chan struct{})
	i := w.instance(t, func(s *setup) {
		s.config.MaxLoads = 1
		s.policy = cache.Policy{TTL: time.Minute, RefreshAfter: 0.001, LoadTimeout: 50 * time.Millisecond, RetryAfter: 10 * time.Millisecond}
		s.loader = func(_ context.Context, keys []string) (map[string]string, error) {
			n := running.Add(1)
			defer running.Add(-1)
			for m := most.Load(); n > m && !most.CompareAndSwap(m, n); m = most.Load() {
			}
			if hang.Load() {
				<-release
			}
			return map[string]string{keys[0]: v1}, nil
		}
	})
	for n := range 20 {
		i.mustGet(t, fmt.Sprint("k", n), v1)
	}
	i.client.Idle(t)
	hang.Store(true)
	eventually(t, "a refresh runs", func() bool { i.mustGet(t, "k0", v1); return running.Load() > 0 })
	for began := time.Now(); time.Since(began) < 300*time.Millisecond; time.Sleep(time.Millisecond) { // several LoadTimeouts
		for n := range 20 {
			i.mustGet(t, fmt.Sprint("k", n), v1)
		}
	}
	if n, reported, refreshes := most.Load(), i.client.Stats().LoadsRunning, i.RefreshesRunning(); n != 1 || reported != 1 || refreshes != 1 {
		t.Errorf("%d concurrent loads, %d and %d reported as running; want 1", n, reported, refreshes)
	}
	close(release)
	eventually(t, "the slot is released", func() bool { return i.client.Stats().LoadsRunning == 0 && i.RefreshesRunning() == 0 })
}

// Reading one value takes longer than ReadBudget. Other keys must still be served from Redis.
func TestLargeValue_SlowReadDoesNotOpenTheCircuitBreaker(t *testing.T) {
	redistest.Slow(t)
	server := redistest.Start(t)
	w := newWorldOn(t, server)
	filler := w.instance(t, func(s *setup) {
		s.policy.LeaseTTL = time.Minute // copying and sending it takes seconds on a busy machine
	})
	huge := strings.Repeat("x", 64<<20)
	if err := filler.Set(t.Context(), "huge", huge); err != nil {
		t.Fatalf("%v; %+v; %v", err, filler.Stats(), filler.client.Stats().RedisErrors)
	}
	for n := range 50 {
		mustDo(t, filler.Set(t.Context(), fmt.Sprint("small", n), v1))
	}
	i := w.instance(t, func(s *setup) {
		s.config.ReadBudget, s.policy.LocalTTL = 20*time.Millisecond, cache.Off
		s.loader = func(_ context.Context, keys []string) (map[string]string, error) {
			rows := map[string]string{}
			for _, key := range keys {
				rows[key] = "loaded"
			}
			return rows, nil
		}
	})
	i.client.Idle(t)
	eventually(t, "the value is known to be large, and Redis to be healthy", func() bool {
		_, err := i.Get(t.Context(), "huge")
		mustDo(t, err)
		s := i.client.Stats()
		return s.RedisErrors["too_large"] > 0 && s.OpenBreakers == 0
	})
	fromRedis, others := 0, 0
	for round := range 60 {
		if v, err := i.Get(t.Context(), "huge"); err != nil || len(v) != len(huge) && v != "loaded" {
			t.Fatalf("%d bytes, %v", len(v), err)
		}
		rows, err := i.GetMany(t.Context(), []string{"huge", "small1", fmt.Sprint("small", round%50)})
		if err != nil || len(rows) < 2 {
			t.Fatalf("%d rows, %v", len(rows), err)
		}
		for range 3 {
			if r, err := i.GetResult(t.Context(), fmt.Sprint("small", round%50)); err != nil {
				t.Fatal(err)
			} else if r.Tier == cache.TierRedis {
				fromRedis++
			} else {
				others++
			}
		}
	}
	if fromRedis < 9*others {
		t.Errorf("%d reads of small values came from Redis, %d did not; %v", fromRedis, others, i.client.Stats())
	}
}

// Each attempt to write the value would delay all other commands. Values above 1 MiB are still cached if the
// link is fast enough.
func TestLargeValue_SlowFillIsNotRepeated(t *testing.T) {
	redistest.Slow(t)
	server := redistest.Start(t)
	proxy := redistest.NewProxy(t, server.Addr())
	w := newWorldOn(t, server)
	w.put("large", strings.Repeat("x", 3<<20))
	var log redistest.Log
	i := w.instance(t, through(proxy), localTTL(cache.Off), func(s *setup) {
		s.config.WriteBudget, s.config.Logger = 200*time.Millisecond, slog.New(slog.NewTextHandler(&log, nil))
	})
	get := func(from cache.Tier) {
		t.Helper()
		i.mustGetFrom(t, "large", strings.Repeat("x", 3<<20), from)
		i.client.Idle(t)
	}
	proxy.Speed(8 << 20) // 1 MiB per second
	get(cache.TierLoader)
	get(cache.TierLoader)
	get(cache.TierLoader)
	if n := i.client.Stats().RedisErrors["too_large"]; n != 2 {
		t.Errorf("%d fills were skipped, want 2: %v", n, i.client.Stats().RedisErrors)
	}
	if reported := strings.Count(log.String(), "too large to transfer"); reported != 1 {
		t.Errorf("%d warnings: %s", reported, &log)
	}
	proxy.Speed(0)
	other := w.instance(t, localTTL(cache.Off)) // it has not measured the slow link
	other.mustGet(t, "large", strings.Repeat("x", 3<<20))
	other.client.Idle(t)
	get(cache.TierRedis)
}

func TestStats_LocalBytesIgnoresTheEntryLimit(t *testing.T) {
	w := newWorld(t)
	i := w.instance(t, func(s *setup) { s.policy.LocalEntries = 10 })
	for n := range 100 {
		mustDo(t, i.Set(t.Context(), fmt.Sprint(n%20), v1))
	}
	if n := i.Stats().LocalBytes; n <= 0 || n > 10_000 {
		t.Errorf("ten small entries take %d bytes", n)
	}
}
