package cache_test

import (
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// inFakeTime runs a test in a synctest bubble, with a Redis whose TTLs follow the fake clock.
func inFakeTime(t *testing.T, test func(t *testing.T, server *miniredis.Miniredis, dial func() *cache.Client)) {
	synctest.Test(t, func(t *testing.T) {
		server := miniredis.NewMiniRedis()
		server.ClockTTL(true)
		t.Cleanup(server.Close)
		test(t, server, func() *cache.Client {
			return open(t, dialFake(t, server), cache.Config{})
		})
	})
}

// dialFake returns a Redis client for use inside the bubble.
func dialFake(t *testing.T, server *miniredis.Miniredis) *redis.Client {
	rdb := redis.NewClient(&redis.Options{
		Addr:   "127.0.0.1:1", // never dialed; a host name would be resolved outside the bubble
		Dialer: func(context.Context, string, string) (net.Conn, error) { return server.Dial() },
	})
	t.Cleanup(func() { _ = rdb.Close() })
	return rdb
}

// A load that takes three times LeaseTTL still runs once for two processes.
func TestLease_RenewedDuringTheLoad(t *testing.T) {
	inFakeTime(t, func(t *testing.T, _ *miniredis.Miniredis, dial func() *cache.Client) {
		policy := cache.Policy{TTL: time.Hour, LeaseTTL: 3 * time.Second, LoadTimeout: 20 * time.Second, LeaseWait: 20 * time.Second} // no hedging
		slow := func(ctx context.Context, keys []int) (map[int]string, error) {
			time.Sleep(9 * time.Second)
			return loadText(ctx, keys)
		}
		a := mustNew(t, dial(), "user", slow, policy)
		b := mustNew(t, dial(), "user", slow, policy)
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
	inFakeTime(t, func(t *testing.T, server *miniredis.Miniredis, dial func() *cache.Client) {
		client := dial()
		rows := mustNew(t, client, "user", loadText[int], cache.Policy{TTL: time.Hour, LeaseTTL: 300 * time.Millisecond})
		_, _ = rows.Update(t.Context(), 1, func(context.Context) (string, error) {
			go func() { _ = client.Close() }()
			synctest.Wait()
			for passed := time.Duration(0); passed < time.Second; passed += 50 * time.Millisecond {
				if !server.Exists(rows.PhysicalKey(t, 1)) {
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
	inFakeTime(t, func(t *testing.T, server *miniredis.Miniredis, dial func() *cache.Client) {
		policy := cache.Policy{TTL: time.Hour, LeaseTTL: 3 * time.Second, LeaseWait: 10 * time.Second} // no hedging
		ctx, cancel := context.WithCancel(t.Context())
		client := dial()
		gone := mustNew(t, client, "user", func(context.Context, []int) (map[int]string, error) {
			server.SetError("ERR this process is disconnected") // prevents the holder from releasing its lease
			cancel()
			return nil, context.Canceled
		}, policy)
		if _, err := gone.Get(ctx, 1); err == nil {
			t.Fatal("the dead process answers")
		}
		_ = client.Close() // stops the retries
		server.SetError("")

		next := mustNew(t, dial(), "user", loadText[int], policy)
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
	inFakeTime(t, func(t *testing.T, server *miniredis.Miniredis, dial func() *cache.Client) {
		policy := cache.Policy{TTL: time.Hour, LeaseTTL: 10 * time.Second}
		client := dial()
		holder := mustNew(t, client, "user", func(ctx context.Context, keys []int) (map[int]string, error) {
			server.SetError("ERR unavailable")
			return loadText(ctx, keys)
		}, policy)
		_, err := holder.Get(t.Context(), 1)
		mustDo(t, err)
		client.Idle(t)
		server.SetError("")
		if r, err := holder.GetResult(t.Context(), 1); r.Tier != cache.TierLocal || err != nil {
			t.Errorf("after a lost fill: %+v, %v; want the loaded value", r, err)
		}
		other := mustNew(t, dial(), "user", loadText[int], policy)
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
	inFakeTime(t, func(t *testing.T, _ *miniredis.Miniredis, dial func() *cache.Client) {
		hung := make(chan struct{})
		holder := mustNew(t, dial(), "user", func(ctx context.Context, keys []int) (map[int]string, error) {
			<-hung
			return loadText(ctx, keys)
		}, cache.Policy{TTL: time.Hour, LoadTimeout: time.Minute})
		go func() { _, _ = holder.Get(t.Context(), 1) }()
		synctest.Wait()
		waiter := mustNew(t, dial(), "user", loadText[int], cache.Policy{TTL: time.Hour, LeaseWait: 2 * time.Second})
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
	inFakeTime(t, func(t *testing.T, server *miniredis.Miniredis, dial func() *cache.Client) {
		began := time.Now()
		client := dial()
		users := mustNew(t, client, "user", func(ctx context.Context, keys []int) (map[int]string, error) {
			rows, err := loadText(ctx, keys)
			delete(rows, 404)
			return rows, err
		}, cache.Policy{TTL: time.Hour, Jitter: cache.Off})
		ask := func(key int, want cache.Tier) {
			t.Helper()
			r, err := users.GetResult(t.Context(), key)
			client.Idle(t)
			if r.Tier != want {
				t.Errorf("after %v: key %d comes from %v (%v), want %v", time.Since(began), key, r.Tier, err, want)
			}
		}
		ask(1, cache.TierLoader)
		ask(404, cache.TierLoader)
		if ttl := server.TTL(users.PhysicalKey(t, 404)); ttl != 30*time.Second {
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

// A process that is paused between its load and its fill could write an old value after another process has
// deleted the key. Redis rejects that fill after a pause of any length, because the delete removed the lease.
func TestLease_PausedProcessCannotFillAfterInvalidate(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	// The events that occur while the process is stopped.
	meanwhile := map[string]func(t *testing.T, w *world, p2 *instance){
		"invalidated": func(t *testing.T, w *world, p2 *instance) {
			mustDo(t, p2.Invalidate(t.Context(), "k"))
		},
		"invalidated and filled": func(t *testing.T, w *world, p2 *instance) {
			mustDo(t, p2.Invalidate(t.Context(), "k"))
			p2.mustGet(t, "k", v2)
			p2.client.Idle(t)
			w.holds(t, p2, "k", v2)
		},
		"longer than its lease, then invalidated": func(t *testing.T, w *world, p2 *instance) {
			w.awaitNoLease(t, p2, "k")
			mustDo(t, p2.Invalidate(t.Context(), "k"))
		},
		"longer than its lease, filled by another that was invalidated": func(t *testing.T, w *world, p2 *instance) {
			w.awaitNoLease(t, p2, "k")
			p2.mustGet(t, "k", v2)
			p2.client.Idle(t)
			mustDo(t, p2.Invalidate(t.Context(), "k"))
		},
	}
	for name, happens := range meanwhile {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			p2, p3 := w.instance(t), w.instance(t)
			row := func(value string) {
				w.put("k", value)
				mustDo(t, w.server.Admin().Set(t.Context(), w.namespace+"row:k", value, 0).Err())
			}
			row(v1)
			p1 := w.startMember(t)
			p1.send(t, "held get k")
			p1.expect(t, "loaded")
			p1.stop(t)
			row(v2)
			happens(t, w, p2)
			p1.send(t, "open")
			p1.resume(t)
			p1.expect(t, "got "+v1)
			p1.send(t, "settle") // p1 has received no message, so it may serve v1 until Redis rejects its fill
			p1.expect(t, "settled")
			p1.send(t, "get k")
			if line := receive(t, "an answer of the paused process", p1.lines); line == "loaded" {
				p1.expect(t, "got "+v2)
			} else if line != "got "+v2 {
				t.Errorf("the paused process %s after resuming, want %s", line, v2)
			}
			p1.send(t, "close")
			p1.expect(t, "closed")
			w.lacks(t, p2, "k", v1)
			p2.mustGet(t, "k", v2)
			p3.mustGet(t, "k", v2)
		})
	}
}

// awaitNoLease waits until the lease of a stopped process has expired.
func (w *world) awaitNoLease(t testing.TB, i *instance, key string) {
	t.Helper()
	eventually(t, "the lease ends", func() bool {
		return w.server.Admin().Get(t.Context(), i.PhysicalKey(t, key)).Err() == redis.Nil
	})
}
