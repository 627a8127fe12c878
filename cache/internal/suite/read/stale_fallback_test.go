package read

import (
	"cmp"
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

// The waiter returns the stale value, and the load continues and fills the cache.
func TestStale_SoftTimeoutServesWhileTheLoadContinues(t *testing.T) {
	soft := func(p *cache.Policy) { p.SoftTimeout = 100 * time.Millisecond }
	InFakeTime(t, func(t *testing.T, _ *miniredis.Miniredis, dial func() *cache.Client) {
		client, c, m := staleNow(t, dial, soft)
		m.Works()
		m.Takes.Store(int64(time.Second))
		began := time.Now()
		CheckGet(t, c, m, 1, "one", true, cache.WhySlow, 2)
		if took := time.Since(began); took != 100*time.Millisecond {
			t.Errorf("after %v", took)
		}
		CheckGet(t, c, m, 1, "one", true, cache.WhySlow, 2) // immediately, without a second load
		if took := time.Since(began); took > 110*time.Millisecond {
			t.Errorf("the second one after %v", took)
		}
		AwaitIdle(t, client)
		if took := time.Since(began); took < time.Second || took > 1100*time.Millisecond {
			t.Errorf("the load ended after %v", took)
		}
		CheckGet(t, c, m, 1, "two", false, cache.WhyHit, 2)
		other := MustNew(t, dial(), "row", m.Load, exact)
		CheckGet(t, other, m, 1, "two", false, cache.WhyHit, 2)

		// SoftTimeout has no effect without a stale value.
		began = time.Now()
		CheckGet(t, c, m, 2, "two", false, cache.WhyMiss, 3)
		if took := time.Since(began); took < time.Second {
			t.Errorf("after %v", took)
		}
	})
	t.Run("while waiting for another process's load", func(t *testing.T) {
		InFakeTime(t, func(t *testing.T, _ *miniredis.Miniredis, dial func() *cache.Client) {
			second, other, m := slowElsewhere(t, dial)
			began := time.Now()
			CheckGet(t, other, m, 1, "one", true, cache.WhySlow, 2)
			if took := time.Since(began); took != 100*time.Millisecond {
				t.Errorf("after %v", took)
			}
			AwaitIdle(t, second)
			CheckGet(t, other, m, 1, "two", false, cache.WhyHit, 2)
		})
	})
	t.Run("an invalidation during the load", func(t *testing.T) {
		InFakeTime(t, func(t *testing.T, _ *miniredis.Miniredis, dial func() *cache.Client) {
			client, c, m := staleNow(t, dial, soft)
			m.Works()
			m.Takes.Store(int64(time.Second))
			CheckGet(t, c, m, 1, "one", true, cache.WhySlow, 2)
			m.Put("three")
			MustDo(t, c.Invalidate(t.Context(), 1))
			CheckGet(t, c, m, 1, "three", false, cache.WhyMiss, 3)
			AwaitIdle(t, client)
			CheckGet(t, c, m, 1, "three", false, cache.WhyHit, 3)
		})
	})
}

// Without Redis there is no bus, so local entries are unverified. FallbackStale serves them as stale.
func TestFallback_StaleWhileTheBusIsDown(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	for _, fallback := range []cache.Fallback{cache.FallbackStale, cache.FallbackError, cache.FallbackLoader} {
		server := redistest.Start(t)
		client := Open(t, server.Client(t), cache.Config{Heartbeat: SlowHeartbeat, ReadBudget: Patience, WriteBudget: Patience}) // a late heartbeat would discard the fills
		m := NewFlakySource("one")
		policy := cache.Policy{TTL: time.Hour, StaleTTL: time.Hour, Fallback: fallback}
		c := MustNew(t, client, "row", m.Load, policy)
		Eventually(t, "the bus is live", client.Bus().Live)
		for key := range 2 {
			_, err := c.Get(t.Context(), key)
			MustDo(t, err)
		}
		AwaitIdle(t, client)
		generation := Generation(c)
		server.Kill(t)
		// The bus reports the gap just after it stops being live.
		Eventually(t, "the bus is down", func() bool { return !client.Bus().Live() && Generation(c) != generation })
		m.Put("two")
		r, err := c.GetResult(t.Context(), 0)
		switch {
		case fallback == cache.FallbackStale && (r.Value != "one" || !r.Stale || r.Why != cache.WhyRedis || err != nil),
			fallback == cache.FallbackError && !errors.Is(err, cache.ErrUnavailable), // the entry may have been invalidated elsewhere
			fallback == cache.FallbackLoader && (r.Value != "two" || r.Stale || err != nil):
			t.Errorf("%s: %+v, %v", fallback, r, err)
		}
		if err := c.Invalidate(t.Context(), 1); !errors.Is(err, cache.ErrUnconfirmed) {
			t.Errorf("%s: %v", fallback, err)
		}
		if v, err := c.Get(t.Context(), 1); v == "one" {
			t.Errorf("%s: a locally invalidated value was served stale: %q, %v", fallback, v, err)
		}
	}
}

// While Redis is down, local entries are served stale to protect the source.
func TestFallback_StaleDoesNotCallTheLoader(t *testing.T) {
	InFakeTime(t, func(t *testing.T, server *miniredis.Miniredis, dial func() *cache.Client) {
		client, c, m := staleNow(t, dial, func(p *cache.Policy) { p.Fallback = cache.FallbackStale })
		m.Works()
		server.SetError("ERR unavailable")
		CheckGet(t, c, m, 1, "one", true, cache.WhyRedis, 1)
		CheckGet(t, c, m, 2, "two", false, cache.WhyRedis, 2) // there is no stale value
		if err := c.Invalidate(t.Context(), 1); !errors.Is(err, cache.ErrUnconfirmed) {
			t.Errorf("%v", err)
		}
		CheckGet(t, c, m, 1, "two", false, cache.WhyBypassed, 3)
		server.SetError("")
		AwaitIdle(t, client)
	})
}

// The caller was waiting for another process's load when it returned the stale value.
func TestStale_ServedWaiterLeavesNoFlight_Long(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	InFakeTime(t, func(t *testing.T, _ *miniredis.Miniredis, dial func() *cache.Client) {
		second, other, m := slowElsewhere(t, dial)
		CheckGet(t, other, m, 1, "one", true, cache.WhySlow, 2)
		AwaitIdle(t, second)
		CheckGet(t, other, m, 1, "two", false, cache.WhyHit, 2)
		m.Put("three")
		for _, d := range []time.Duration{72 * time.Second, time.Hour} {
			time.Sleep(d)
			r, err := other.GetResult(t.Context(), 1)
			if r.Value != "three" || err != nil {
				t.Errorf("after %v: %+v, %v", d, r, err)
			}
		}
	})
}

// A caller that arrives after the stale value has expired waits for the load.
func TestStale_SlowLoadDoesNotExtendStaleTTL(t *testing.T) {
	InFakeTime(t, func(t *testing.T, _ *miniredis.Miniredis, dial func() *cache.Client) {
		began := time.Now()
		_, c, m := staleNow(t, dial, func(p *cache.Policy) { p.SoftTimeout = 100 * time.Millisecond; p.LoadTimeout = 10 * time.Second })
		m.Works()
		m.Takes.Store(int64(9 * time.Second))
		time.Sleep(time.Until(began.Add(69800 * time.Millisecond)))
		CheckGet(t, c, m, 1, "one", true, cache.WhySlow, 2)
		time.Sleep(time.Until(began.Add(75 * time.Second)))
		r, err := c.GetResult(t.Context(), 1)
		if r.Stale || err != nil {
			t.Errorf("after its end: %+v, %v", r, err)
		}
	})
}

// Without a bus, a process does not learn of invalidations elsewhere.
func TestStale_LocalValueRequiresABus(t *testing.T) {
	for _, foreign := range []string{"other's Invalidate", "DEL"} {
		t.Run(foreign, func(t *testing.T) {
			InFakeTime(t, func(t *testing.T, server *miniredis.Miniredis, dial func() *cache.Client) {
				policy := exact
				policy.LocalTTL = time.Second
				m := NewFlakySource("one")
				client := dial()
				c := MustNew(t, client, "row", m.Load, policy)
				CheckGet(t, c, m, 1, "one", false, cache.WhyMiss, 1)
				AwaitIdle(t, client)
				m.Put("two")
				m.Fails(errFlaky)
				if foreign == "DEL" {
					server.FlushAll()
				} else {
					other := MustNew(t, dial(), "row", m.Load, policy)
					MustDo(t, other.Invalidate(t.Context(), 1))
				}
				for range 5 {
					time.Sleep(10 * time.Second)
					r, err := c.GetResult(t.Context(), 1)
					if err == nil {
						t.Errorf("10 s after an invalidation, with LocalTTL 1 s: %+v", r)
					}
				}
			})
		})
	}
}

// The previous value is removed even if negative caching is disabled.
func TestStale_UncachedNotFoundRemovesTheValue(t *testing.T) {
	InFakeTime(t, func(t *testing.T, _ *miniredis.Miniredis, dial func() *cache.Client) {
		client, c, m := staleNow(t, dial, func(p *cache.Policy) { p.NegativeTTL = cache.Off })
		m.Fails(cache.ErrNotFound)
		if _, err := c.Get(t.Context(), 1); err != cache.ErrNotFound {
			t.Errorf("%v", err)
		}
		AwaitIdle(t, client)
		time.Sleep(20 * time.Millisecond)
		m.Fails(errFlaky)
		if r, err := c.GetResult(t.Context(), 1); !errors.Is(err, errFlaky) {
			t.Errorf("after not found: %+v %v", r, err)
		}
	})
}

// The load continues although its waiters have returned a stale value.
func TestStale_TakenOverLoadContinuesInTheBackground(t *testing.T) {
	InFakeTime(t, func(t *testing.T, _ *miniredis.Miniredis, dial func() *cache.Client) {
		soft := func(p *cache.Policy) { p.SoftTimeout = 100 * time.Millisecond }
		_, c, m := staleNow(t, dial, soft) // fails
		m.Takes.Store(int64(time.Second))
		second := dial()
		AwaitIdle(t, second)
		policy := exact
		soft(&policy)
		loads := 0
		ended := make(chan error, 10)
		other := MustNew(t, second, "row", func(ctx context.Context, keys []int) (map[int]string, error) {
			loads++
			select {
			case <-time.After(time.Second):
				ended <- nil
				return map[int]string{1: "two"}, nil
			case <-ctx.Done():
				ended <- ctx.Err()
				return nil, ctx.Err()
			}
		}, policy)
		go func() { _, _ = c.Get(t.Context(), 1) }()
		synctest.Wait()
		CheckGet(t, other, m, 1, "one", true, cache.WhySlow, 2)
		AwaitIdle(t, second)
		select {
		case err := <-ended:
			if err != nil {
				t.Errorf("cancelled: %v", err)
			}
		default:
			t.Errorf("no load ran: %d", loads)
		}
		if v, err := other.Get(t.Context(), 1); v != "two" || err != nil {
			t.Errorf("%q, %v", v, err)
		}
	})
}

// The value is invalidated while the caller waits.
func TestStale_ValueDeletedFromRedisIsNotServed(t *testing.T) {
	InFakeTime(t, func(t *testing.T, server *miniredis.Miniredis, dial func() *cache.Client) {
		_, c, m := staleNow(t, dial, func(p *cache.Policy) { p.LocalTTL = cache.Off })
		second := dial()
		AwaitIdle(t, second)
		policy := exact
		policy.LocalTTL = cache.Off
		other := MustNew(t, second, "row", m.Load, policy)
		m.Takes.Store(int64(time.Second))
		go func() { _, _ = c.Get(t.Context(), 1) }() // has the lease
		synctest.Wait()
		first := make(chan error, 1)
		go func() { _, err := other.Get(t.Context(), 1); first <- err }() // waits
		time.Sleep(100 * time.Millisecond)
		MustDo(t, c.Invalidate(t.Context(), 1))
		time.Sleep(300 * time.Millisecond)
		r, err := other.GetResult(t.Context(), 1) // begins 300 ms after; no local tier, no bus
		<-first
		if err == nil {
			t.Errorf("no local tier: a value deleted from Redis was served after the invalidation: %+v", r)
		}
	})
}

// FallbackStale may serve an invalidated value only during an outage. Without a bus, a stale answer that is shared
// while its load continues has the usual bound.
func TestFallbackStale_KeepsLocalTTLWithoutABus(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		stale := func(s *Setup) {
			s.Policy = cache.Policy{TTL: time.Second, LocalTTL: 100 * time.Millisecond, StaleTTL: time.Hour, SoftTimeout: 10 * time.Millisecond, Fallback: cache.FallbackStale}
		}
		writer, i := w.Instance(t, stale), w.Instance(t, stale)
		w.Put("k", V1)
		i.MustGet(t, "k", V1)
		time.Sleep(2 * time.Second)
		slow := w.Hold(t)
		defer slow.Open()
		i.MustGet(t, "k", V1)
		w.Change(t, writer, "k", V2)
		time.Sleep(100 * time.Millisecond)
		i.MustGet(t, "k", V2)
	})
}

func TestStale_LocalTTLCountsFromTheReadWithoutABus(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		var failure error
		stale := func(s *Setup) {
			s.Policy = cache.Policy{TTL: time.Second, LocalTTL: 500 * time.Millisecond, StaleTTL: time.Hour}
			s.Loader = func(ctx context.Context, keys []string) (map[string]string, error) {
				rows, err := w.Load(ctx, keys)
				return rows, cmp.Or(err, failure)
			}
		}
		writer, i := w.Instance(t, stale), w.Instance(t, stale)
		w.Put("k", V1)
		i.MustGet(t, "k", V1)
		time.Sleep(2 * time.Second)
		failure = errFlaky
		load, first := w.StartHeld(t, i, "k")
		w.Change(t, writer, "k", V2)
		time.Sleep(time.Second)
		_, err := i.GetCached(t.Context(), "other") // reads the epoch again, whose age also limits local entries
		MustBe(t, err, cache.ErrNotCached)
		load.Open()
		(<-first).Must(t, V1)
		_, err = i.Get(t.Context(), "k")
		MustBe(t, err, errFlaky)
	})
}
