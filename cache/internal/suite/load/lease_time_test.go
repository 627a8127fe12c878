package load

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/alicebob/miniredis/v2"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// A load that takes three times LeaseTTL still runs once for two processes.
func TestLease_RenewedDuringTheLoad(t *testing.T) {
	InFakeTime(t, func(t *testing.T, _ *miniredis.Miniredis, dial func() *cache.Client) {
		policy := cache.Policy{TTL: time.Hour, LeaseTTL: 3 * time.Second, LoadTimeout: 20 * time.Second, LeaseWait: 20 * time.Second} // no hedging
		slow := func(ctx context.Context, keys []int) (map[int]string, error) {
			time.Sleep(9 * time.Second)
			return LoadText(ctx, keys)
		}
		a := MustNew(t, dial(), "user", slow, policy)
		b := MustNew(t, dial(), "user", slow, policy)
		began := time.Now()
		done := make(chan cache.Result[string], 2)
		for _, c := range []*cache.Cache[int, string]{a, b} {
			go func() {
				r, err := c.GetResult(t.Context(), 1)
				if err != nil {
					t.Error(err)
				}
				done <- r
			}()
		}
		tiers := map[cache.Tier]int{(<-done).Tier: 1}
		tiers[(<-done).Tier]++
		if loads := a.Stats().Loads + b.Stats().Loads; loads != 1 || tiers[cache.TierRedis] != 1 {
			t.Errorf("%d loads, answers from %v; want one load and one answer from Redis", loads, tiers)
		}
		if took := time.Since(began); took > 9*time.Second+200*time.Millisecond {
			t.Errorf("the wait for a load of 9 s took %v", took)
		}
	})
}

// A writer's lease is renewed for as long as the write runs.
func TestLease_RenewedForAWriteDuringClose(t *testing.T) {
	InFakeTime(t, func(t *testing.T, server *miniredis.Miniredis, dial func() *cache.Client) {
		client := dial()
		rows := MustNew(t, client, "user", LoadText[int], cache.Policy{TTL: time.Hour, LeaseTTL: 300 * time.Millisecond})
		_, _ = rows.Update(t.Context(), 1, func(context.Context) (string, error) {
			go func() { _ = client.Close() }()
			synctest.Wait()
			for passed := time.Duration(0); passed < time.Second; passed += 50 * time.Millisecond {
				if !server.Exists(PhysicalKey(t, rows, 1)) {
					t.Errorf("the lease is gone after %v", passed)
					break
				}
				time.Sleep(50 * time.Millisecond)
			}
			return "new", nil
		})
	})
}

// The holder disappears without releasing the lease. The next caller loads and fills once it expires.
func TestLease_ExpiresAfterItsHolderDies(t *testing.T) {
	InFakeTime(t, func(t *testing.T, server *miniredis.Miniredis, dial func() *cache.Client) {
		policy := cache.Policy{TTL: time.Hour, LeaseTTL: 3 * time.Second, LeaseWait: 10 * time.Second} // no hedging
		ctx, cancel := context.WithCancel(t.Context())
		client := dial()
		gone := MustNew(t, client, "user", func(context.Context, []int) (map[int]string, error) {
			server.SetError("ERR this process is disconnected") // prevents the holder from releasing its lease
			cancel()
			return nil, context.Canceled
		}, policy)
		if _, err := gone.Get(ctx, 1); err == nil {
			t.Fatal("the dead process answers")
		}
		_ = client.Close() // stops the retries
		server.SetError("")

		next := MustNew(t, dial(), "user", LoadText[int], policy)
		began := time.Now()
		r, err := next.GetResult(t.Context(), 1)
		if took := time.Since(began); err != nil || r.Why != cache.WhyMiss || took < 2*time.Second || took > 4*time.Second {
			t.Errorf("%+v, %v after %v; want a load under a new lease after about 3 s", r, err, took)
		}
	})
}

// The fill never reaches Redis. The value is kept locally for a while, and the lease is released as soon as
// Redis recovers.
func TestLease_ReleasedAfterALostFill(t *testing.T) {
	InFakeTime(t, func(t *testing.T, server *miniredis.Miniredis, dial func() *cache.Client) {
		policy := cache.Policy{TTL: time.Hour, LeaseTTL: 10 * time.Second}
		client := dial()
		holder := MustNew(t, client, "user", func(ctx context.Context, keys []int) (map[int]string, error) {
			server.SetError("ERR unavailable")
			return LoadText(ctx, keys)
		}, policy)
		_, err := holder.Get(t.Context(), 1)
		MustDo(t, err)
		AwaitIdle(t, client)
		server.SetError("")
		if r, err := holder.GetResult(t.Context(), 1); r.Tier != cache.TierLocal || err != nil {
			t.Errorf("after a lost fill: %+v, %v; want the loaded value", r, err)
		}
		other := MustNew(t, dial(), "user", LoadText[int], policy)
		began := time.Now()
		if r, err := other.GetResult(t.Context(), 1); r.Why != cache.WhyMiss || err != nil {
			t.Errorf("another process: %+v, %v; want a load under a new lease", r, err)
		}
		if took := time.Since(began); took > 2*time.Second {
			t.Errorf("the lease of the lost fill remained for %v", took)
		}
	})
}

// A caller that has waited for LeaseWait loads the value itself, and does not fill Redis.
func TestLease_WaiterLoadsAfterLeaseWait(t *testing.T) {
	InFakeTime(t, func(t *testing.T, _ *miniredis.Miniredis, dial func() *cache.Client) {
		hung := make(chan struct{})
		holder := MustNew(t, dial(), "user", func(ctx context.Context, keys []int) (map[int]string, error) {
			<-hung
			return LoadText(ctx, keys)
		}, cache.Policy{TTL: time.Hour, LoadTimeout: time.Minute})
		go func() { _, _ = holder.Get(t.Context(), 1) }()
		synctest.Wait()
		waiter := MustNew(t, dial(), "user", LoadText[int], cache.Policy{TTL: time.Hour, LeaseWait: 2 * time.Second})
		began := time.Now()
		r, err := waiter.GetResult(t.Context(), 1)
		if took := time.Since(began); err != nil || r.Why != cache.WhyWait || took < 2*time.Second || took > 2200*time.Millisecond {
			t.Errorf("%+v, %v after %v; want a load after 2 s of waiting", r, err, took)
		}
		if s := waiter.Stats(); s.LeaseTimeouts != 1 || s.Fills+s.LocalFills != 0 {
			t.Errorf("%+v; want one wait that ended, and no fill", s)
		}
		close(hung)
	})
}

// A value lives for an hour in Redis and a minute locally, and a negative entry for 30 seconds.
func TestTTL_AppliesPerTierAndEntryKind(t *testing.T) {
	redistest.Slow(t)
	InFakeTime(t, func(t *testing.T, server *miniredis.Miniredis, dial func() *cache.Client) {
		began := time.Now()
		client := dial()
		users := MustNew(t, client, "user", func(ctx context.Context, keys []int) (map[int]string, error) {
			rows, err := LoadText(ctx, keys)
			delete(rows, 404)
			return rows, err
		}, cache.Policy{TTL: time.Hour, Jitter: cache.Off})
		ask := func(key int, want cache.Tier) {
			t.Helper()
			r, err := users.GetResult(t.Context(), key)
			AwaitIdle(t, client)
			if r.Tier != want {
				t.Errorf("after %v: key %d comes from %v (%v), want %v", time.Since(began), key, r.Tier, err, want)
			}
		}
		ask(1, cache.TierLoader)
		ask(404, cache.TierLoader)
		if ttl := server.TTL(PhysicalKey(t, users, 404)); ttl != 30*time.Second {
			t.Errorf("Redis keeps \"not found\" for %v, want 30 s", ttl)
		}
		time.Sleep(29 * time.Second)
		ask(404, cache.TierLocal)
		time.Sleep(2 * time.Second)
		ask(404, cache.TierLoader)
		time.Sleep(28 * time.Second)
		ask(1, cache.TierLocal) // 59 s
		time.Sleep(2 * time.Second)
		ask(1, cache.TierRedis) // 61 s
		time.Sleep(58*time.Minute + 50*time.Second)
		ask(1, cache.TierRedis) // 59 min 51 s
		time.Sleep(8 * time.Second)
		ask(1, cache.TierLocal) // 59 min 59 s: LocalTTL is capped by the Redis expiry
		time.Sleep(2 * time.Second)
		ask(1, cache.TierLoader) // 1 h 1 s
	})
}
