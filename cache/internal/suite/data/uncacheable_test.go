package data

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
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// Tests of values that cannot be cached, or not in every tier.

// A flight whose fill is delayed must not serve its value for longer than the local tier could, because
// another process may have invalidated it.
func TestGet_CompletedFlightExpiresWithLocalTTL(t *testing.T) {
	OnBothTransports(t, func(t *testing.T, valved func(*Setup)) {
		for name, local := range map[string]time.Duration{"no local tier": cache.Off, "a short one": 50 * time.Millisecond} {
			t.Run(name, func(t *testing.T) {
				w := NewWorld(t)
				a, b := w.Instance(t, valved, LocalTTL(local)), w.Instance(t)
				w.WarmUp(t, a)
				w.Put("k", V1)
				held, first := w.StartHeld(t, a, "k")
				fill := a.Valve.Before(t, AScript)
				held.Open()
				Receive(t, "the answer", first).Must(t, V1)
				fill.Await(t, "the fill")
				w.Change(t, b, "k", V2)
				loads := w.Loads()
				if local != cache.Off {
					time.Sleep(local) // the staleness bound for other processes
				}
				second := a.StartGet(t.Context(), "k")
				Eventually(t, "the second read loads or joins", func() bool { return w.Loads() > loads || a.Stats().Joined > 0 })
				if a.Stats().Joined > 0 {
					t.Error("the second read joined the expired flight")
				}
				fill.Open()
				Receive(t, "the second answer", second).Must(t, V2)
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
			w := NewWorld(t)
			i := w.Instance(t, func(s *Setup) {
				s.Policy = cache.Policy{TTL: time.Minute, Jitter: cache.Off, RefreshAfter: 0.01, StaleTTL: time.Minute}
				limit(&s.Policy)
			})
			w.Put("k", small)
			i.MustGet(t, "k", small)
			AwaitIdle(t, i.Client)
			w.Put("k", large)
			Eventually(t, "the refresh has loaded it", func() bool {
				_, err := i.Get(t.Context(), "k")
				MustDo(t, err)
				return w.Loads() > 1
			})
			AwaitIdle(t, i.Client)
			loads := w.Loads()
			for range 5 {
				i.MustGet(t, "k", large)
			}
			AwaitIdle(t, i.Client)
			if name == "for any" {
				w.Lacks(t, i, "k", small)
				if n := i.Stats().TooLarge; n < 5 {
					t.Errorf("%d are counted", n)
				}
			} else if n := w.Loads() - loads; n != 0 {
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
	w := NewWorld(t)
	var disconnect atomic.Bool
	i := w.Instance(t, WithHeartbeat(FastHeartbeat), func(s *Setup) {
		s.Policy = cache.Policy{TTL: 100 * time.Millisecond, Jitter: cache.Off, NegativeTTL: 5 * time.Millisecond, StaleTTL: time.Minute}
		s.Loader = func(ctx context.Context, keys []string) (map[string]string, error) {
			if disconnect.Load() {
				return nil, ErrDatabase
			}
			return w.Load(ctx, keys)
		}
	})
	i.AwaitLive(t)
	w.Put("k", V1)
	i.MustGet(t, "k", V1)
	AwaitIdle(t, i.Client)
	w.Mu.Lock()
	delete(w.Rows, "k")
	w.Mu.Unlock()
	Eventually(t, "the row is gone", func() bool { _, err := i.Get(t.Context(), "k"); return errors.Is(err, cache.ErrNotFound) })
	AwaitIdle(t, i.Client)
	disconnect.Store(true)
	Eventually(t, "the negative entry expires", func() bool { _, err := i.Get(t.Context(), "k"); return !errors.Is(err, cache.ErrNotFound) })
	if r, err := i.GetResult(t.Context(), "k"); !errors.Is(err, ErrDatabase) {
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
	w := NewWorldOn(t, server)
	var calls, loads atomic.Int64
	i := w.Instance(t, Through(proxy), func(s *Setup) {
		s.Policy.LeaseTTL, s.Policy.LocalTTL = 5*time.Second, cache.Off
		s.Loader = func(_ context.Context, keys []string) (map[string]string, error) {
			calls.Add(1)
			loads.Add(int64(len(keys)))
			rows := make(map[string]string, len(keys))
			for _, key := range keys {
				rows[key] = V1
			}
			return rows, nil
		}
	})
	proxy.Delay(redistest.ToClient, 160*time.Millisecond)
	keys := make([]string, n)
	values := make(map[string]string, n)
	for at := range keys {
		keys[at] = fmt.Sprint("k", at)
		values[fmt.Sprint("s", at)] = V1
	}
	got, err := i.GetMany(t.Context(), append(keys, keys[:100]...))
	if len(got) != n || err != nil {
		t.Fatalf("%d values, %v", len(got), err)
	}
	AwaitIdle(t, i.Client)
	if s := i.Stats(); loads.Load() != n || s.Fills != n || s.FillsRefused != 0 {
		t.Errorf("%d loads in %d calls, %d fills, %d refused; want %d loads, all cached", loads.Load(), calls.Load(), s.Fills, s.FillsRefused, n)
	}
	MustDo(t, i.SetMany(t.Context(), values))
}

// A loader that ignores its context counts as a running load until it returns.
func TestRefresh_HoldsItsSlotUntilTheLoaderReturns(t *testing.T) {
	w := NewWorld(t)
	var running, most atomic.Int64
	var hang atomic.Bool
	release := make(chan struct{})
	i := w.Instance(t, func(s *Setup) {
		s.Config.MaxLoads = 1
		s.Policy = cache.Policy{TTL: time.Minute, RefreshAfter: 0.001, LoadTimeout: 50 * time.Millisecond, RetryAfter: 10 * time.Millisecond}
		s.Loader = func(_ context.Context, keys []string) (map[string]string, error) {
			n := running.Add(1)
			defer running.Add(-1)
			for m := most.Load(); n > m && !most.CompareAndSwap(m, n); m = most.Load() {
			}
			if hang.Load() {
				<-release
			}
			return map[string]string{keys[0]: V1}, nil
		}
	})
	for n := range 20 {
		i.MustGet(t, fmt.Sprint("k", n), V1)
	}
	AwaitIdle(t, i.Client)
	hang.Store(true)
	Eventually(t, "a refresh runs", func() bool { i.MustGet(t, "k0", V1); return running.Load() > 0 })
	for began := time.Now(); time.Since(began) < 300*time.Millisecond; time.Sleep(time.Millisecond) { // several LoadTimeouts
		for n := range 20 {
			i.MustGet(t, fmt.Sprint("k", n), V1)
		}
	}
	if n, reported, refreshes := most.Load(), i.Client.Stats().LoadsRunning, RefreshesRunning(i.Cache); n != 1 || reported != 1 || refreshes != 1 {
		t.Errorf("%d concurrent loads, %d and %d reported as running; want 1", n, reported, refreshes)
	}
	close(release)
	Eventually(t, "the slot is released", func() bool { return i.Client.Stats().LoadsRunning == 0 && RefreshesRunning(i.Cache) == 0 })
}

// Reading one value takes longer than ReadBudget. Other keys must still be served from Redis.
func TestLargeValue_SlowReadDoesNotOpenTheCircuitBreaker(t *testing.T) {
	redistest.Slow(t)
	server := redistest.Start(t)
	w := NewWorldOn(t, server)
	filler := w.Instance(t, func(s *Setup) {
		s.Policy.LeaseTTL = time.Minute // copying and sending it takes seconds on a busy machine
	})
	huge := strings.Repeat("x", 64<<20)
	if err := filler.Set(t.Context(), "huge", huge); err != nil {
		t.Fatalf("%v; %+v; %v", err, filler.Stats(), filler.Client.Stats().RedisErrors)
	}
	for n := range 50 {
		MustDo(t, filler.Set(t.Context(), fmt.Sprint("small", n), V1))
	}
	i := w.Instance(t, func(s *Setup) {
		s.Config.ReadBudget, s.Policy.LocalTTL = 20*time.Millisecond, cache.Off
		s.Loader = func(_ context.Context, keys []string) (map[string]string, error) {
			rows := map[string]string{}
			for _, key := range keys {
				rows[key] = "loaded"
			}
			return rows, nil
		}
	})
	AwaitIdle(t, i.Client)
	Eventually(t, "the value is known to be large, and Redis to be healthy", func() bool {
		_, err := i.Get(t.Context(), "huge")
		MustDo(t, err)
		s := i.Client.Stats()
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
		t.Errorf("%d reads of small values came from Redis, %d did not; %v", fromRedis, others, i.Client.Stats())
	}
}

// Each attempt to write the value would delay all other commands. Values above 1 MiB are still cached if the
// link is fast enough.
func TestLargeValue_SlowFillIsNotRepeated(t *testing.T) {
	redistest.Slow(t)
	server := redistest.Start(t)
	proxy := redistest.NewProxy(t, server.Addr())
	w := NewWorldOn(t, server)
	w.Put("large", strings.Repeat("x", 3<<20))
	var log redistest.Log
	i := w.Instance(t, Through(proxy), LocalTTL(cache.Off), func(s *Setup) {
		s.Config.WriteBudget, s.Config.Logger = 200*time.Millisecond, slog.New(slog.NewTextHandler(&log, nil))
	})
	get := func(from cache.Tier) {
		t.Helper()
		i.MustGetFrom(t, "large", strings.Repeat("x", 3<<20), from)
		AwaitIdle(t, i.Client)
	}
	proxy.Speed(8 << 20) // 1 MiB per second
	get(cache.TierLoader)
	get(cache.TierLoader)
	get(cache.TierLoader)
	if n := i.Client.Stats().RedisErrors["too_large"]; n != 2 {
		t.Errorf("%d fills were skipped, want 2: %v", n, i.Client.Stats().RedisErrors)
	}
	if reported := strings.Count(log.String(), "too large to transfer"); reported != 1 {
		t.Errorf("%d warnings: %s", reported, &log)
	}
	proxy.Speed(0)
	other := w.Instance(t, LocalTTL(cache.Off)) // it has not measured the slow link
	other.MustGet(t, "large", strings.Repeat("x", 3<<20))
	AwaitIdle(t, other.Client)
	get(cache.TierRedis)
}

func TestStats_LocalBytesIgnoresTheEntryLimit(t *testing.T) {
	w := NewWorld(t)
	i := w.Instance(t, func(s *Setup) { s.Policy.LocalEntries = 10 })
	for n := range 100 {
		MustDo(t, i.Set(t.Context(), fmt.Sprint(n%20), V1))
	}
	if n := i.Stats().LocalBytes; n <= 0 || n > 10_000 {
		t.Errorf("ten small entries take %d bytes", n)
	}
}
