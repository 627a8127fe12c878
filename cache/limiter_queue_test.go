package cache_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
)

// nested returns an instance with one slot. Once the gate opens, its loader reads "inner" from a second cache
// of the same client.
func nested(t *testing.T) (w *world, outer *instance, inner *cache.Cache[string, string], gate *gate) {
	t.Helper()
	w, gate = newWorld(t), newGate(t)
	outer = w.instance(t, func(s *setup) {
		s.config.MaxLoads = 1
		s.loader = cache.Single(func(ctx context.Context, key string) (string, error) {
			if err := gate.pass(ctx); err != nil {
				return "", err
			}
			if key == "batch" {
				values, err := inner.GetMany(ctx, []string{"inner"})
				return values["inner"], err
			}
			return inner.Get(ctx, "inner")
		})
	})
	w.put("inner", v1)
	inner = mustNew(t, outer.client, "inner", w.load, cache.Policy{TTL: time.Hour})
	return w, outer, inner, gate
}

// A nested load uses the slot of its parent. Otherwise they would deadlock.
func TestNested_LoadReusesTheOuterSlot(t *testing.T) {
	t.Run("alone", func(t *testing.T) {
		_, outer, _, gate := nested(t)
		got := outer.startGet(t.Context(), "k")
		gate.await(t, "the load")
		gate.open()
		receive(t, "the outer load", got).must(t, v1)
		outer.awaitLoads(t, 0, 0)
	})
	t.Run("with the queue full", func(t *testing.T) {
		w, outer, inner, gate := nested(t)
		got := outer.startGet(t.Context(), "k")
		gate.await(t, "the load")
		var others []<-chan answer[string]
		for n, key := range bulk("other", 4) {
			w.put(key, v2)
			others = append(others, start(func() (string, error) { return inner.Get(t.Context(), key) }))
			outer.awaitLoads(t, 1, n+1)
		}
		gate.open()
		receive(t, "the outer load", got).must(t, v1)
		for _, other := range others {
			receive(t, "a queued caller", other).must(t, v2)
		}
		outer.awaitLoads(t, 0, 0)
	})
	for _, batch := range []bool{false, true} {
		t.Run(fmt.Sprint("that waits in the queue for another caller, in a batch: ", batch), func(t *testing.T) {
			_, outer, inner, gate := nested(t)
			got := outer.startGet(t.Context(), map[bool]string{false: "k", true: "batch"}[batch])
			gate.await(t, "the load")
			waiting := start(func() (string, error) { return inner.Get(t.Context(), "inner") })
			outer.awaitLoads(t, 1, 1)
			gate.open() // the outer load now joins a flight that is queued for its slot
			receive(t, "the outer load", got).must(t, v1)
			receive(t, "the queued caller", waiting).must(t, v1)
			outer.awaitLoads(t, 0, 0)
		})
	}
	t.Run("of one key of a batch", func(t *testing.T) {
		w, loads := newWorld(t), newGatedSource(t)
		loads.open()
		var inner *cache.Cache[string, string]
		outer := w.instance(t, func(s *setup) {
			s.config.MaxLoads = 2
			s.loader = cache.Single(func(ctx context.Context, key string) (string, error) { return inner.Get(ctx, key) })
		})
		inner = mustNew(t, outer.client, "inner", cache.Single(loads.one), cache.Policy{TTL: time.Hour})
		receive(t, "the batch", outer.startGetMany(t.Context(), bulk("k", 40))).must(t, v1)
		if n := loads.peak(); n > 2 {
			t.Errorf("%d loads ran concurrently with 2 slots", n)
		}
		outer.awaitLoads(t, 0, 0)
	})
}

// Clients do not share slots, so a load nested in another client's load queues normally.
func TestMaxLoads_ClientsHaveSeparateSlots(t *testing.T) {
	w, loads := newWorld(t), newGatedSource(t)
	b := w.instance(t, loads.bounded(1))
	first := b.startGet(t.Context(), "first")
	loads.await(t, 1)
	a := w.instance(t, func(s *setup) {
		s.config.Namespace += "a"
		s.config.MaxLoads = 1
		s.loader = cache.Single(func(ctx context.Context, key string) (string, error) { return b.Get(ctx, key) })
	})
	got := a.startGet(t.Context(), "k")
	a.awaitLoads(t, 1, 0)
	b.awaitLoads(t, 1, 1)
	loads.open()
	receive(t, "the first", first).must(t, v1)
	receive(t, "the load through two clients", got).must(t, v1)
	if n := loads.peak(); n != 1 {
		t.Errorf("%d loads ran concurrently, want 1", n)
	}
}

func TestMaxLoads_CloseFailsQueuedLoads(t *testing.T) {
	w, loads := newWorld(t), newGatedSource(t)
	a := w.instance(t, loads.bounded(1))
	answers := a.saturate(t)
	loads.await(t, 1)
	if err := a.client.Close(); err != nil {
		t.Errorf("Close: %v", err)
	}
	for _, got := range answers {
		if got := receive(t, "a caller", got); !errors.Is(got.err, cache.ErrClosed) {
			t.Errorf("during Close, a caller got %q, %v; want ErrClosed", got.value, got.err)
		}
	}
	if s := a.client.Stats(); s.LoadsRunning != 0 || s.LoadsWaiting != 0 || s.Overloaded != 0 {
		t.Errorf("%d loads run, %d wait and %d were refused after Close", s.LoadsRunning, s.LoadsWaiting, s.Overloaded)
	}
	if keys := loads.await(t, 1); len(keys) > 1 {
		t.Errorf("loads began during Close: %v", keys[1:])
	}
}

// The waiters of a rejected load are rejected too, and its lease does not block other processes.
func TestMaxLoads_RejectedLoadFailsWaitersAndReleasesItsLease(t *testing.T) {
	onBothTransports(t, func(t *testing.T, valved func(*setup)) {
		w, loads := newWorld(t), newGatedSource(t)
		long := func(s *setup) { s.policy.LeaseTTL = time.Minute }
		a := w.instance(t, loads.bounded(1), valved, long)
		b := w.instance(t, long)
		w.warmUp(t, b)
		w.put("k", v1)
		answers := a.saturate(t)
		lease := a.valve.after(t, a.scriptOn(t, "k"))
		leader := a.startGet(t.Context(), "k")
		lease.await(t, "the lease")
		if w.raw(t, a, "k") == "" {
			t.Fatal("Redis has no lease, so nothing was tested")
		}
		joined := a.Stats().Joined
		follower := a.startGet(t.Context(), "k")
		eventually(t, "a caller joins", func() bool { return a.Stats().Joined > joined })
		lease.open()
		isOverloaded(t, "the leader", receive(t, "the leader", leader).err)
		isOverloaded(t, "the joined caller", receive(t, "the joined caller", follower).err)
		if r, err := b.GetResult(t.Context(), "k"); r.Value != v1 || r.Why != cache.WhyMiss || err != nil {
			t.Errorf("another instance got %+v, %v; want a load under a new lease", r, err)
		}
		if n := a.client.Stats().Overloaded; n != 1 {
			t.Errorf("%d loads were refused, want 1", n)
		}
		loads.open()
		for _, got := range answers {
			receive(t, "the queued callers", got).must(t, v1)
		}
	})
}
