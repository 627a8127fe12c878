package cache_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// Without a bus, the other process learns of an InvalidateAll from Redis, and its local entries expire within
// LocalTTL.

// The cost is independent of the number of keys, and other caches keep their entries.
func TestInvalidateAll_SendsOneCommand(t *testing.T) {
	w := newWorldOn(t, redistest.Start(t))
	a := w.instance(t)
	other := mustNew(t, a.client, "users:", w.load, cache.Policy{TTL: time.Hour})
	keys := bulk("key", 700)
	for _, key := range keys {
		w.put(key, v1)
	}
	if _, err := a.GetMany(t.Context(), keys); err != nil {
		t.Fatal(err)
	}
	_, err := other.Get(t.Context(), keys[0])
	mustDo(t, err)
	mustDo(t, a.InvalidateAll(t.Context())) // loads the script
	_, err = a.GetMany(t.Context(), keys)
	mustDo(t, err)
	a.client.Idle(t)

	trips, stats := a.client.Stats().RoundTrips, a.Stats()
	seen := w.server.Commands(t, func() { mustDo(t, a.InvalidateAll(t.Context())) })
	if trips = a.client.Stats().RoundTrips - trips; trips != 1 || len(seen) != 1 || seen["evalsha"] != 1 {
		t.Errorf("%d round trips with %v; want 1 with 1 script", trips, seen)
	}
	for _, key := range keys {
		w.put(key, v2)
	}
	m, err := a.GetMany(t.Context(), keys)
	for _, key := range keys {
		if m[key] != v2 || err != nil {
			t.Fatalf("%s: %q, %v", key, m[key], err)
		}
	}
	a.client.Idle(t)
	now := a.Stats()
	if n := now.VoidFrames - stats.VoidFrames; n != uint64(len(keys)) {
		t.Errorf("%d Redis entries were invalid, want %d", n, len(keys))
	}
	if now.InvalidatedAll != 2 || now.Loads-stats.Loads != uint64(len(keys)) || now.Fills-stats.Fills != uint64(len(keys)) {
		t.Errorf("%+v after %+v", now, stats)
	}
	a.mustGetFrom(t, keys[0], v2, cache.TierLocal)
	a.client.DropLocal()
	a.mustGetFrom(t, keys[0], v2, cache.TierRedis)
	if r, err := other.GetResult(t.Context(), keys[0]); r.Value != v1 || r.Tier != cache.TierRedis || err != nil {
		t.Errorf("another cache: %+v, %v", r, err)
	}
}

// All processes share one load per key, including those that learn of the invalidation while they read. The
// new entries stay valid.
func TestInvalidateAll_KeysAreReloadedOnce(t *testing.T) {
	for name, changes := range map[string][]func(*setup){"with a bus": {withHeartbeat(slowHeartbeat)}, "without": {localTTL(time.Millisecond)}} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			a, b, c := w.instance(t, changes...), w.instance(t, changes...), w.instance(t, changes...)
			w.put("k", v1)
			for _, i := range []*instance{a, b, c} {
				eventually(t, "the bus is live", func() bool { return i.client.Bus() == nil || i.client.Bus().Live() })
				i.mustGet(t, "k", v1) // each learns the old epoch
				i.client.Idle(t)
			}
			heldB, heldC := b.Generation(), c.Generation()
			knows := func(i *instance, held uint32) bool {
				return i.Invalidated(held) || i.client.Bus() == nil && !i.KnowsEpoch()
			}
			mustDo(t, a.InvalidateAll(t.Context()))
			w.put("k", v2)
			before, waits := w.loads(), a.Stats().LeaseWaits+c.Stats().LeaseWaits
			eventually(t, "the others know", func() bool { return knows(b, heldB) && knows(c, heldC) })
			gate, first := w.startHeld(t, b, "k")
			others := []<-chan answer[string]{a.startGet(t.Context(), "k"), c.startGet(t.Context(), "k")}
			eventually(t, "the others wait", func() bool { return a.Stats().LeaseWaits+c.Stats().LeaseWaits == waits+2 })
			gate.open()
			for _, one := range append(others, first) {
				receive(t, "a caller", one).must(t, v2)
			}
			if n := w.loads() - before; n != 1 {
				t.Errorf("%d loads, want 1", n)
			}
			b.client.Idle(t)
			w.holds(t, b, "k", v2) // the waiters would also get the result of a discarded load
			if name == "without" {
				return // local entries are short-lived in this mode
			}
			b.awaitLocal(t, "k", v2)
			heldB = b.Generation()
			mustDo(t, a.InvalidateAll(t.Context()))
			eventually(t, "the others know again", func() bool { return knows(b, heldB) })
			mustDo(t, b.Set(t.Context(), "k", v3))
			b.mustGetFrom(t, "k", v3, cache.TierLocal)
			a.mustGetFrom(t, "k", v3, cache.TierRedis)
		})
	}
}

// A new process also rejects the entries that have not been read since.
func TestInvalidateAll_AppliesToNewProcesses(t *testing.T) {
	w := newWorld(t)
	a := w.instance(t)
	w.put("k", v1)
	a.mustGet(t, "k", v1)
	a.client.Idle(t)
	mustDo(t, a.InvalidateAll(t.Context()))
	w.put("k", v2)
	w.holds(t, a, "k", v1)
	b := w.instance(t)
	b.mustGetFrom(t, "k", v2, cache.TierLoader)
	b.client.Idle(t)
	w.holds(t, a, "k", v2)
	a.mustGetFrom(t, "k", v2, cache.TierRedis)
}

// A load that began before InvalidateAll must not restore the old value. Its waiters may receive that value,
// but neither tier stores it.
func TestInvalidateAll_OvertakenLoadIsNotCached(t *testing.T) {
	for name, read := range readers {
		for _, by := range []string{"here", "elsewhere"} {
			for _, bus := range []bool{true, false} {
				t.Run(fmt.Sprintf("%s, invalidated %s, with a bus %v", name, by, bus), func(t *testing.T) {
					w := newWorld(t)
					how := localTTL(cache.Off)
					if bus {
						how = withHeartbeat(slowHeartbeat)
					}
					a, b := w.instance(t, how), w.instance(t, how)
					if bus {
						a.awaitLive(t)
						b.awaitLive(t)
					}
					a.mustLack(t, "warm-up")
					w.put("k", v1)
					load := w.hold(t)
					first := start(func() (string, error) { return read(t.Context(), a, "k") })
					load.await(t, "the load")
					w.put("k", v2)
					from := b
					if by == "here" {
						from = a
					}
					mustDo(t, from.InvalidateAll(t.Context()))
					if bus {
						eventually(t, "the message", func() bool { return from == a || a.client.Bus().Health().Received > 0 })
					}
					if from == a || bus {
						a.mustGet(t, "k", v2) // the first load is still running
					}
					load.open()
					receive(t, "the first caller", first).oneOf(t, v1, v2)
					a.client.Idle(t)
					a.mustGet(t, "k", v2)
					b.mustGet(t, "k", v2)
					a.client.DropLocal()
					a.client.Idle(t)
					a.mustGet(t, "k", v2)
				})
			}
		}
	}
}

func (i *instance) mustLack(t *testing.T, key string) {
	t.Helper()
	if v, err := i.Get(t.Context(), key); !errors.Is(err, cache.ErrNotFound) {
		t.Errorf("Get(%q) = %q, %v; want ErrNotFound", key, v, err)
	}
}

// The result of an earlier refresh is not cached either.
func TestInvalidateAll_OvertakenRefreshIsNotCached(t *testing.T) {
	w := newWorld(t)
	a := w.instance(t, func(s *setup) {
		s.policy = cache.Policy{TTL: time.Hour, LocalTTL: time.Hour, Jitter: cache.Off, RefreshAfter: 1e-9}
	})
	w.put("k", v1)
	a.mustGet(t, "k", v1)
	a.client.Idle(t)
	refresh := w.hold(t)
	eventually(t, "a hit that is old enough", func() bool { a.mustGetFrom(t, "k", v1, cache.TierLocal); return a.Stats().LoaderCalls == 2 })
	refresh.await(t, "the refresh")
	w.put("k", v2)
	mustDo(t, a.InvalidateAll(t.Context()))
	refresh.open()
	a.client.Idle(t)
	a.mustGet(t, "k", v2)
	a.client.Idle(t)
	a.client.DropLocal()
	a.mustGet(t, "k", v2)
}

// An earlier write has already committed, so its fill must not be served and the key is deleted.
func TestInvalidateAll_OvertakenWriteIsNotServed(t *testing.T) {
	for _, by := range []string{"here", "elsewhere"} {
		t.Run(by, func(t *testing.T) {
			w := newWorld(t)
			a, b := w.instance(t, withHeartbeat(slowHeartbeat)), w.instance(t, withHeartbeat(slowHeartbeat))
			a.awaitLive(t)
			b.awaitLive(t)
			a.mustLack(t, "warm-up")
			writer := newGate(t)
			done := start(func() (string, error) {
				return a.Update(t.Context(), "k", func(ctx context.Context) (string, error) { w.put("k", v1); return v1, writer.pass(ctx) })
			})
			writer.await(t, "the writer")
			w.put("k", v2)
			if by == "here" {
				mustDo(t, a.InvalidateAll(t.Context()))
			} else {
				mustDo(t, b.InvalidateAll(t.Context()))
				eventually(t, "the message", func() bool { return a.client.Bus().Health().Received > 0 })
			}
			writer.open()
			receive(t, "the writer", done).must(t, v1)
			w.lacks(t, a, "k", v1)
			a.mustGetFrom(t, "k", v2, cache.TierLoader)
			b.mustGet(t, "k", v2)
		})
	}
}

// The invalidation takes effect whether or not its message arrives.
func TestInvalidateAll_ReachesOtherProcesses(t *testing.T) {
	scene := func(t *testing.T, a, b *instance, w *world, learn func()) {
		t.Helper()
		w.put("k", v1)
		w.put("l", v1)
		a.mustGet(t, "k", v1)
		a.client.Idle(t)
		b.awaitLocal(t, "k", v1)
		b.awaitLocal(t, "l", v1)
		w.put("k", v2)
		w.put("l", v2)
		mustDo(t, a.InvalidateAll(t.Context()))
		learn()
		b.mustGet(t, "l", v2)
		b.mustGet(t, "k", v2)
		a.mustGet(t, "k", v2)
	}
	t.Run("by the bus", func(t *testing.T) {
		w := newWorld(t)
		a, b := w.instance(t, withHeartbeat(slowHeartbeat)), w.instance(t, withHeartbeat(slowHeartbeat))
		a.awaitLive(t)
		b.awaitLive(t)
		scene(t, a, b, w, func() { eventually(t, "the message", func() bool { return b.client.Bus().Health().Received > 0 }) })
	})
	t.Run("by a gap", func(t *testing.T) {
		w := newWorldOn(t, redistest.Start(t))
		a, b := w.instance(t), w.instance(t, withHeartbeat(slowHeartbeat)) // a has no bus
		b.awaitLive(t)
		scene(t, a, b, w, func() {
			b.mustGetFrom(t, "k", v1, cache.TierLocal)
			w.makeGap(t, b)
		})
	})
	t.Run("while the bus is down", func(t *testing.T) {
		w := newWorldOn(t, redistest.Start(t))
		a, b := w.instance(t, withHeartbeat(fastHeartbeat)), w.instance(t, withHeartbeat(fastHeartbeat))
		a.awaitLive(t)
		b.awaitLive(t)
		mustDo(t, w.server.Admin().Do(t.Context(), "acl", "setuser", "default", "-subscribe", "-ssubscribe").Err())
		w.server.KillClients(t, "pubsub")
		b.awaitBusDown(t)
		w.put("k", v1)
		b.mustGet(t, "k", v1)
		b.client.Idle(t)
		b.client.DropLocal() // simulates the end of DegradedTTL
		w.put("k", v2)
		mustDo(t, a.InvalidateAll(t.Context()))
		b.mustGetFrom(t, "k", v2, cache.TierLoader)
	})
	t.Run("by an entry that is newer", func(t *testing.T) {
		w := newWorld(t)
		a, b := w.instance(t), w.instance(t, withHeartbeat(slowHeartbeat)) // a has no bus
		b.awaitLive(t)
		scene(t, a, b, w, func() {
			b.mustGetFrom(t, "k", v1, cache.TierLocal)
			w.put("new", v2)
			a.mustGet(t, "new", v2)
			a.client.Idle(t)
			b.mustGetFrom(t, "new", v2, cache.TierRedis)
		})
	})
	t.Run("without a bus, by LocalTTL", func(t *testing.T) {
		w := newWorld(t)
		a, b := w.instance(t), w.instance(t, localTTL(200*time.Millisecond))
		scene(t, a, b, w, func() {
			began := time.Now()
			b.awaitValue(t, "k", v2)
			if took := time.Since(began); took > 5*time.Second {
				t.Errorf("it took %v", took)
			}
		})
	})
}

// An entry invalidated by InvalidateAll is never served stale.
func TestInvalidateAll_LeavesNoStaleValues(t *testing.T) {
	for _, fallback := range []cache.Fallback{cache.FallbackLoader, cache.FallbackStale} {
		t.Run(string(fallback), func(t *testing.T) {
			w := newWorldOn(t, redistest.Start(t))
			disconnect := errors.New("the database is down")
			var fail bool
			load := func(ctx context.Context, keys []string) (map[string]string, error) {
				if fail {
					return nil, disconnect
				}
				return w.load(ctx, keys)
			}
			change := func(s *setup) {
				s.policy, s.loader = cache.Policy{TTL: time.Hour, LocalTTL: time.Hour, StaleTTL: time.Hour, Fallback: fallback}, load
				s.config.Heartbeat, s.redis.DialerRetries = slowHeartbeat, 1
				shortBudgets(s)
			}
			a, b := w.instance(t, change), w.instance(t, change)
			a.awaitLive(t)
			b.awaitLive(t)
			w.put("k", v1)
			a.mustGet(t, "k", v1)
			a.client.Idle(t)
			b.awaitLocal(t, "k", v1)
			mustDo(t, a.InvalidateAll(t.Context()))
			eventually(t, "the message", func() bool { return b.client.Bus().Health().Received > 0 })
			fail = true
			for _, i := range []*instance{a, b} {
				if v, err := i.Get(t.Context(), "k"); !errors.Is(err, disconnect) {
					t.Errorf("%q, %v; want the loader's error", v, err)
				}
			}
			w.server.Kill(t)
			for _, i := range []*instance{a, b} {
				i.awaitBusDown(t)
				if v, err := i.Get(t.Context(), "k"); !errors.Is(err, disconnect) {
					t.Errorf("while Redis is down: %q, %v; want the loader's error", v, err)
				}
			}
		})
	}
}

// The first read after an InvalidateAll learns the new epoch, which invalidates the local tier again. That must not
// discard the load of a concurrent read that has the same epoch.
func TestInvalidateAll_ConcurrentFirstReadsKeepTheirLoads(t *testing.T) {
	for name, discover := range map[string]func(*testing.T, *instance){
		"another read": func(t *testing.T, i *instance) { i.mustGet(t, "other", v0) },
		"the poll":     func(*testing.T, *instance) { time.Sleep(2500 * time.Millisecond) },
	} {
		t.Run(name, func(t *testing.T) {
			inFakeWorld(t, func(t *testing.T, w *world) {
				writer, i := w.instance(t, withHeartbeat(100*time.Millisecond)), w.instance(t, withHeartbeat(100*time.Millisecond), valved)
				w.put("k", v1)
				w.put("other", v0)
				i.mustGet(t, "other", v0)
				mustDo(t, writer.InvalidateAll(t.Context()))
				synctest.Wait()
				physical := i.PhysicalKey(t, "k")
				reply := i.valve.after(t, func(ctx context.Context, cmd redis.Cmder) bool { return aRead(ctx, cmd) && holds(cmd, physical) })
				read := i.startGet(t.Context(), "k")
				reply.await(t, "the read")
				discover(t, i)
				reply.open()
				receive(t, "the result", read).must(t, v1)
				synctest.Wait()
				i.mustGetFrom(t, "k", v1, cache.TierLocal)
			})
		})
	}
}
