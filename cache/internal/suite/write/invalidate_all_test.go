package write

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// Without a bus, the other process learns of an InvalidateAll from Redis, and its local entries expire within
// LocalTTL.

// The cost is independent of the number of keys, and other caches keep their entries.
func TestInvalidateAll_SendsOneCommand(t *testing.T) {
	w := NewWorldOn(t, redistest.Start(t))
	a := w.Instance(t)
	other := MustNew(t, a.Client, "users:", w.Load, cache.Policy{TTL: time.Hour})
	keys := Bulk("key", 700)
	for _, key := range keys {
		w.Put(key, V1)
	}
	if _, err := a.GetMany(t.Context(), keys); err != nil {
		t.Fatal(err)
	}
	_, err := other.Get(t.Context(), keys[0])
	MustDo(t, err)
	MustDo(t, a.InvalidateAll(t.Context())) // loads the script
	_, err = a.GetMany(t.Context(), keys)
	MustDo(t, err)
	AwaitIdle(t, a.Client)

	trips, stats := a.Client.Stats().RoundTrips, a.Stats()
	seen := w.Server.Commands(t, func() { MustDo(t, a.InvalidateAll(t.Context())) })
	if trips = a.Client.Stats().RoundTrips - trips; trips != 1 || len(seen) != 1 || seen["evalsha"] != 1 {
		t.Errorf("%d round trips with %v; want 1 with 1 script", trips, seen)
	}
	for _, key := range keys {
		w.Put(key, V2)
	}
	m, err := a.GetMany(t.Context(), keys)
	for _, key := range keys {
		if m[key] != V2 || err != nil {
			t.Fatalf("%s: %q, %v", key, m[key], err)
		}
	}
	AwaitIdle(t, a.Client)
	now := a.Stats()
	if n := now.VoidFrames - stats.VoidFrames; n != uint64(len(keys)) {
		t.Errorf("%d Redis entries were invalid, want %d", n, len(keys))
	}
	if now.InvalidatedAll != 2 || now.Loads-stats.Loads != uint64(len(keys)) || now.Fills-stats.Fills != uint64(len(keys)) {
		t.Errorf("%+v after %+v", now, stats)
	}
	a.MustGetFrom(t, keys[0], V2, cache.TierLocal)
	DropLocal(a.Client)
	a.MustGetFrom(t, keys[0], V2, cache.TierRedis)
	if r, err := other.GetResult(t.Context(), keys[0]); r.Value != V1 || r.Tier != cache.TierRedis || err != nil {
		t.Errorf("another cache: %+v, %v", r, err)
	}
}

// All processes share one load per key, including those that learn of the invalidation while they read. The
// new entries stay valid.
func TestInvalidateAll_KeysAreReloadedOnce(t *testing.T) {
	for name, changes := range map[string][]func(*Setup){"with a bus": {WithHeartbeat(SlowHeartbeat)}, "without": {LocalTTL(time.Millisecond)}} {
		t.Run(name, func(t *testing.T) {
			w := NewWorld(t)
			a, b, c := w.Instance(t, changes...), w.Instance(t, changes...), w.Instance(t, changes...)
			w.Put("k", V1)
			for _, i := range []*Instance{a, b, c} {
				Eventually(t, "the bus is live", func() bool { return i.Client.Bus() == nil || i.Client.Bus().Live() })
				i.MustGet(t, "k", V1) // each learns the old epoch
				AwaitIdle(t, i.Client)
			}
			heldB, heldC := Generation(b.Cache), Generation(c.Cache)
			knows := func(i *Instance, held uint32) bool {
				return Invalidated(i.Cache, held) || i.Client.Bus() == nil && !KnowsEpoch(i.Cache)
			}
			MustDo(t, a.InvalidateAll(t.Context()))
			w.Put("k", V2)
			before, waits := w.Loads(), a.Stats().LeaseWaits+c.Stats().LeaseWaits
			Eventually(t, "the others know", func() bool { return knows(b, heldB) && knows(c, heldC) })
			gate, first := w.StartHeld(t, b, "k")
			others := []<-chan Answer[string]{a.StartGet(t.Context(), "k"), c.StartGet(t.Context(), "k")}
			Eventually(t, "the others wait", func() bool { return a.Stats().LeaseWaits+c.Stats().LeaseWaits == waits+2 })
			gate.Open()
			for _, one := range append(others, first) {
				Receive(t, "a caller", one).Must(t, V2)
			}
			if n := w.Loads() - before; n != 1 {
				t.Errorf("%d loads, want 1", n)
			}
			AwaitIdle(t, b.Client)
			w.Holds(t, b, "k", V2) // the waiters would also get the result of a discarded load
			if name == "without" {
				return // local entries are short-lived in this mode
			}
			b.AwaitLocal(t, "k", V2)
			heldB = Generation(b.Cache)
			MustDo(t, a.InvalidateAll(t.Context()))
			Eventually(t, "the others know again", func() bool { return knows(b, heldB) })
			MustDo(t, b.Set(t.Context(), "k", V3))
			b.MustGetFrom(t, "k", V3, cache.TierLocal)
			a.MustGetFrom(t, "k", V3, cache.TierRedis)
		})
	}
}

// A new process also rejects the entries that have not been read since.
func TestInvalidateAll_AppliesToNewProcesses(t *testing.T) {
	w := NewWorld(t)
	a := w.Instance(t)
	w.Put("k", V1)
	a.MustGet(t, "k", V1)
	AwaitIdle(t, a.Client)
	MustDo(t, a.InvalidateAll(t.Context()))
	w.Put("k", V2)
	w.Holds(t, a, "k", V1)
	b := w.Instance(t)
	b.MustGetFrom(t, "k", V2, cache.TierLoader)
	AwaitIdle(t, b.Client)
	w.Holds(t, a, "k", V2)
	a.MustGetFrom(t, "k", V2, cache.TierRedis)
}

// A load that began before InvalidateAll must not restore the old value. Its waiters may receive that value,
// but neither tier stores it.
func TestInvalidateAll_OvertakenLoadIsNotCached(t *testing.T) {
	for name, read := range Readers {
		for _, by := range []string{"here", "elsewhere"} {
			for _, bus := range []bool{true, false} {
				t.Run(fmt.Sprintf("%s, invalidated %s, with a bus %v", name, by, bus), func(t *testing.T) {
					w := NewWorld(t)
					how := LocalTTL(cache.Off)
					if bus {
						how = WithHeartbeat(SlowHeartbeat)
					}
					a, b := w.Instance(t, how), w.Instance(t, how)
					if bus {
						a.AwaitLive(t)
						b.AwaitLive(t)
					}
					mustLack(t, a, "warm-up")
					w.Put("k", V1)
					load := w.Hold(t)
					first := Start(func() (string, error) { return read(t.Context(), a, "k") })
					load.Await(t, "the load")
					w.Put("k", V2)
					from := b
					if by == "here" {
						from = a
					}
					MustDo(t, from.InvalidateAll(t.Context()))
					if bus {
						Eventually(t, "the message", func() bool { return from == a || a.Client.Bus().Health().Received > 0 })
					}
					if from == a || bus {
						a.MustGet(t, "k", V2) // the first load is still running
					}
					load.Open()
					Receive(t, "the first caller", first).OneOf(t, V1, V2)
					AwaitIdle(t, a.Client)
					a.MustGet(t, "k", V2)
					b.MustGet(t, "k", V2)
					DropLocal(a.Client)
					AwaitIdle(t, a.Client)
					a.MustGet(t, "k", V2)
				})
			}
		}
	}
}

func mustLack(t *testing.T, i *Instance, key string) {
	t.Helper()
	if v, err := i.Get(t.Context(), key); !errors.Is(err, cache.ErrNotFound) {
		t.Errorf("Get(%q) = %q, %v; want ErrNotFound", key, v, err)
	}
}

// The result of an earlier refresh is not cached either.
func TestInvalidateAll_OvertakenRefreshIsNotCached(t *testing.T) {
	w := NewWorld(t)
	a := w.Instance(t, func(s *Setup) {
		s.Policy = cache.Policy{TTL: time.Hour, LocalTTL: time.Hour, Jitter: cache.Off, RefreshAfter: 1e-9}
	})
	w.Put("k", V1)
	a.MustGet(t, "k", V1)
	AwaitIdle(t, a.Client)
	refresh := w.Hold(t)
	Eventually(t, "a hit that is old enough", func() bool { a.MustGetFrom(t, "k", V1, cache.TierLocal); return a.Stats().LoaderCalls == 2 })
	refresh.Await(t, "the refresh")
	w.Put("k", V2)
	MustDo(t, a.InvalidateAll(t.Context()))
	refresh.Open()
	AwaitIdle(t, a.Client)
	a.MustGet(t, "k", V2)
	AwaitIdle(t, a.Client)
	DropLocal(a.Client)
	a.MustGet(t, "k", V2)
}

// An earlier write has already committed, so its fill must not be served and the key is deleted.
func TestInvalidateAll_OvertakenWriteIsNotServed(t *testing.T) {
	for _, by := range []string{"here", "elsewhere"} {
		t.Run(by, func(t *testing.T) {
			w := NewWorld(t)
			a, b := w.Instance(t, WithHeartbeat(SlowHeartbeat)), w.Instance(t, WithHeartbeat(SlowHeartbeat))
			a.AwaitLive(t)
			b.AwaitLive(t)
			mustLack(t, a, "warm-up")
			writer := NewGate(t)
			done := Start(func() (string, error) {
				return a.Update(t.Context(), "k", func(ctx context.Context) (string, error) { w.Put("k", V1); return V1, writer.Pass(ctx) })
			})
			writer.Await(t, "the writer")
			w.Put("k", V2)
			if by == "here" {
				MustDo(t, a.InvalidateAll(t.Context()))
			} else {
				MustDo(t, b.InvalidateAll(t.Context()))
				Eventually(t, "the message", func() bool { return a.Client.Bus().Health().Received > 0 })
			}
			writer.Open()
			Receive(t, "the writer", done).Must(t, V1)
			w.Lacks(t, a, "k", V1)
			a.MustGetFrom(t, "k", V2, cache.TierLoader)
			b.MustGet(t, "k", V2)
		})
	}
}

// The invalidation takes effect whether or not its message arrives.
func TestInvalidateAll_ReachesOtherProcesses(t *testing.T) {
	scene := func(t *testing.T, a, b *Instance, w *World, learn func()) {
		t.Helper()
		w.Put("k", V1)
		w.Put("l", V1)
		a.MustGet(t, "k", V1)
		AwaitIdle(t, a.Client)
		b.AwaitLocal(t, "k", V1)
		b.AwaitLocal(t, "l", V1)
		w.Put("k", V2)
		w.Put("l", V2)
		MustDo(t, a.InvalidateAll(t.Context()))
		learn()
		b.MustGet(t, "l", V2)
		b.MustGet(t, "k", V2)
		a.MustGet(t, "k", V2)
	}
	t.Run("by the bus", func(t *testing.T) {
		w := NewWorld(t)
		a, b := w.Instance(t, WithHeartbeat(SlowHeartbeat)), w.Instance(t, WithHeartbeat(SlowHeartbeat))
		a.AwaitLive(t)
		b.AwaitLive(t)
		scene(t, a, b, w, func() { Eventually(t, "the message", func() bool { return b.Client.Bus().Health().Received > 0 }) })
	})
	t.Run("by a gap", func(t *testing.T) {
		w := NewWorldOn(t, redistest.Start(t))
		a, b := w.Instance(t), w.Instance(t, WithHeartbeat(SlowHeartbeat)) // a has no bus
		b.AwaitLive(t)
		scene(t, a, b, w, func() {
			b.MustGetFrom(t, "k", V1, cache.TierLocal)
			w.MakeGap(t, b)
		})
	})
	t.Run("while the bus is down", func(t *testing.T) {
		w := NewWorldOn(t, redistest.Start(t))
		a, b := w.Instance(t, WithHeartbeat(FastHeartbeat)), w.Instance(t, WithHeartbeat(FastHeartbeat))
		a.AwaitLive(t)
		b.AwaitLive(t)
		MustDo(t, w.Server.Admin().Do(t.Context(), "acl", "setuser", "default", "-subscribe", "-ssubscribe").Err())
		w.Server.KillClients(t, "pubsub")
		b.AwaitBusDown(t)
		w.Put("k", V1)
		b.MustGet(t, "k", V1)
		AwaitIdle(t, b.Client)
		DropLocal(b.Client) // simulates the end of DegradedTTL
		w.Put("k", V2)
		MustDo(t, a.InvalidateAll(t.Context()))
		b.MustGetFrom(t, "k", V2, cache.TierLoader)
	})
	t.Run("by an entry that is newer", func(t *testing.T) {
		w := NewWorld(t)
		a, b := w.Instance(t), w.Instance(t, WithHeartbeat(SlowHeartbeat)) // a has no bus
		b.AwaitLive(t)
		scene(t, a, b, w, func() {
			b.MustGetFrom(t, "k", V1, cache.TierLocal)
			w.Put("new", V2)
			a.MustGet(t, "new", V2)
			AwaitIdle(t, a.Client)
			b.MustGetFrom(t, "new", V2, cache.TierRedis)
		})
	})
	t.Run("without a bus, by LocalTTL", func(t *testing.T) {
		w := NewWorld(t)
		a, b := w.Instance(t), w.Instance(t, LocalTTL(200*time.Millisecond))
		scene(t, a, b, w, func() {
			began := time.Now()
			b.AwaitValue(t, "k", V2)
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
			w := NewWorldOn(t, redistest.Start(t))
			disconnect := errors.New("the database is down")
			var fail bool
			load := func(ctx context.Context, keys []string) (map[string]string, error) {
				if fail {
					return nil, disconnect
				}
				return w.Load(ctx, keys)
			}
			change := func(s *Setup) {
				s.Policy, s.Loader = cache.Policy{TTL: time.Hour, LocalTTL: time.Hour, StaleTTL: time.Hour, Fallback: fallback}, load
				s.Config.Heartbeat, s.Redis.DialerRetries = SlowHeartbeat, 1
				ShortBudgets(s)
			}
			a, b := w.Instance(t, change), w.Instance(t, change)
			a.AwaitLive(t)
			b.AwaitLive(t)
			w.Put("k", V1)
			a.MustGet(t, "k", V1)
			AwaitIdle(t, a.Client)
			b.AwaitLocal(t, "k", V1)
			MustDo(t, a.InvalidateAll(t.Context()))
			Eventually(t, "the message", func() bool { return b.Client.Bus().Health().Received > 0 })
			fail = true
			for _, i := range []*Instance{a, b} {
				if v, err := i.Get(t.Context(), "k"); !errors.Is(err, disconnect) {
					t.Errorf("%q, %v; want the loader's error", v, err)
				}
			}
			w.Server.Kill(t)
			for _, i := range []*Instance{a, b} {
				i.AwaitBusDown(t)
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
	for name, discover := range map[string]func(*testing.T, *Instance){
		"another read": func(t *testing.T, i *Instance) { i.MustGet(t, "other", V0) },
		"the poll":     func(*testing.T, *Instance) { time.Sleep(2500 * time.Millisecond) },
	} {
		t.Run(name, func(t *testing.T) {
			InFakeWorld(t, func(t *testing.T, w *World) {
				writer, i := w.Instance(t, WithHeartbeat(100*time.Millisecond)), w.Instance(t, WithHeartbeat(100*time.Millisecond), Valved)
				w.Put("k", V1)
				w.Put("other", V0)
				i.MustGet(t, "other", V0)
				MustDo(t, writer.InvalidateAll(t.Context()))
				synctest.Wait()
				physical := i.PhysicalKey(t, "k")
				reply := i.Valve.After(t, func(ctx context.Context, cmd redis.Cmder) bool { return ARead(ctx, cmd) && Holds(cmd, physical) })
				read := i.StartGet(t.Context(), "k")
				reply.Await(t, "the read")
				discover(t, i)
				reply.Open()
				Receive(t, "the result", read).Must(t, V1)
				synctest.Wait()
				i.MustGetFrom(t, "k", V1, cache.TierLocal)
			})
		})
	}
}
