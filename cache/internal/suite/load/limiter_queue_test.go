package load

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
)

// nested returns an instance with one slot. Once the gate opens, its loader reads "inner" from a second cache
// of the same client.
func nested(t *testing.T) (w *World, outer *Instance, inner *cache.Cache[string, string], gate *Gate) {
	t.Helper()
	w, gate = NewWorld(t), NewGate(t)
	outer = w.Instance(t, func(s *Setup) {
		s.Config.MaxLoads = 1
		s.Loader = cache.Single(func(ctx context.Context, key string) (string, error) {
			if err := gate.Pass(ctx); err != nil {
				return "", err
			}
			if key == "batch" {
				values, err := inner.GetMany(ctx, []string{"inner"})
				return values["inner"], err
			}
			return inner.Get(ctx, "inner")
		})
	})
	w.Put("inner", V1)
	inner = MustNew(t, outer.Client, "inner", w.Load, cache.Policy{TTL: time.Hour})
	return w, outer, inner, gate
}

// A nested load uses the slot of its parent. Otherwise they would deadlock.
func TestNested_LoadReusesTheOuterSlot(t *testing.T) {
	t.Run("alone", func(t *testing.T) {
		_, outer, _, gate := nested(t)
		got := outer.StartGet(t.Context(), "k")
		gate.Await(t, "the load")
		gate.Open()
		Receive(t, "the outer load", got).Must(t, V1)
		awaitLoads(t, outer, 0, 0)
	})
	t.Run("with the queue full", func(t *testing.T) {
		w, outer, inner, gate := nested(t)
		got := outer.StartGet(t.Context(), "k")
		gate.Await(t, "the load")
		var others []<-chan Answer[string]
		for n, key := range Bulk("other", 4) {
			w.Put(key, V2)
			others = append(others, Start(func() (string, error) { return inner.Get(t.Context(), key) }))
			awaitLoads(t, outer, 1, n+1)
		}
		gate.Open()
		Receive(t, "the outer load", got).Must(t, V1)
		for _, other := range others {
			Receive(t, "a queued caller", other).Must(t, V2)
		}
		awaitLoads(t, outer, 0, 0)
	})
	for _, batch := range []bool{false, true} {
		t.Run(fmt.Sprint("that waits in the queue for another caller, in a batch: ", batch), func(t *testing.T) {
			_, outer, inner, gate := nested(t)
			got := outer.StartGet(t.Context(), map[bool]string{false: "k", true: "batch"}[batch])
			gate.Await(t, "the load")
			waiting := Start(func() (string, error) { return inner.Get(t.Context(), "inner") })
			awaitLoads(t, outer, 1, 1)
			gate.Open() // the outer load now joins a flight that is queued for its slot
			Receive(t, "the outer load", got).Must(t, V1)
			Receive(t, "the queued caller", waiting).Must(t, V1)
			awaitLoads(t, outer, 0, 0)
		})
	}
	t.Run("of one key of a batch", func(t *testing.T) {
		w, loads := NewWorld(t), newGatedSource(t)
		loads.open()
		var inner *cache.Cache[string, string]
		outer := w.Instance(t, func(s *Setup) {
			s.Config.MaxLoads = 2
			s.Loader = cache.Single(func(ctx context.Context, key string) (string, error) { return inner.Get(ctx, key) })
		})
		inner = MustNew(t, outer.Client, "inner", cache.Single(loads.one), cache.Policy{TTL: time.Hour})
		Receive(t, "the batch", startGetMany(t.Context(), outer, Bulk("k", 40))).Must(t, V1)
		if n := loads.peak(); n > 2 {
			t.Errorf("%d loads ran concurrently with 2 slots", n)
		}
		awaitLoads(t, outer, 0, 0)
	})
}

// Clients do not share slots, so a load nested in another client's load queues normally.
func TestMaxLoads_ClientsHaveSeparateSlots(t *testing.T) {
	w, loads := NewWorld(t), newGatedSource(t)
	b := w.Instance(t, loads.bounded(1))
	first := b.StartGet(t.Context(), "first")
	loads.await(t, 1)
	a := w.Instance(t, func(s *Setup) {
		s.Config.Namespace += "a"
		s.Config.MaxLoads = 1
		s.Loader = cache.Single(func(ctx context.Context, key string) (string, error) { return b.Get(ctx, key) })
	})
	got := a.StartGet(t.Context(), "k")
	awaitLoads(t, a, 1, 0)
	awaitLoads(t, b, 1, 1)
	loads.open()
	Receive(t, "the first", first).Must(t, V1)
	Receive(t, "the load through two clients", got).Must(t, V1)
	if n := loads.peak(); n != 1 {
		t.Errorf("%d loads ran concurrently, want 1", n)
	}
}

func TestMaxLoads_CloseFailsQueuedLoads(t *testing.T) {
	w, loads := NewWorld(t), newGatedSource(t)
	a := w.Instance(t, loads.bounded(1))
	answers := saturate(t, a)
	loads.await(t, 1)
	if err := a.Client.Close(); err != nil {
		t.Errorf("Close: %v", err)
	}
	for _, got := range answers {
		if got := Receive(t, "a caller", got); !errors.Is(got.Err, cache.ErrClosed) {
			t.Errorf("during Close, a caller got %q, %v; want ErrClosed", got.Value, got.Err)
		}
	}
	if s := a.Client.Stats(); s.LoadsRunning != 0 || s.LoadsWaiting != 0 || s.Overloaded != 0 {
		t.Errorf("%d loads run, %d wait and %d were refused after Close", s.LoadsRunning, s.LoadsWaiting, s.Overloaded)
	}
	if keys := loads.await(t, 1); len(keys) > 1 {
		t.Errorf("loads began during Close: %v", keys[1:])
	}
}

// The waiters of a rejected load are rejected too, and its lease does not block other processes.
func TestMaxLoads_RejectedLoadFailsWaitersAndReleasesItsLease(t *testing.T) {
	OnBothTransports(t, func(t *testing.T, valved func(*Setup)) {
		w, loads := NewWorld(t), newGatedSource(t)
		long := func(s *Setup) { s.Policy.LeaseTTL = time.Minute }
		a := w.Instance(t, loads.bounded(1), valved, long)
		b := w.Instance(t, long)
		w.WarmUp(t, b)
		w.Put("k", V1)
		answers := saturate(t, a)
		lease := a.Valve.After(t, a.ScriptOn(t, "k"))
		leader := a.StartGet(t.Context(), "k")
		lease.Await(t, "the lease")
		if w.Raw(t, a, "k") == "" {
			t.Fatal("Redis has no lease, so nothing was tested")
		}
		joined := a.Stats().Joined
		follower := a.StartGet(t.Context(), "k")
		Eventually(t, "a caller joins", func() bool { return a.Stats().Joined > joined })
		lease.Open()
		isOverloaded(t, "the leader", Receive(t, "the leader", leader).Err)
		isOverloaded(t, "the joined caller", Receive(t, "the joined caller", follower).Err)
		if r, err := b.GetResult(t.Context(), "k"); r.Value != V1 || r.Why != cache.WhyMiss || err != nil {
			t.Errorf("another instance got %+v, %v; want a load under a new lease", r, err)
		}
		if n := a.Client.Stats().Overloaded; n != 1 {
			t.Errorf("%d loads were refused, want 1", n)
		}
		loads.open()
		for _, got := range answers {
			Receive(t, "the queued callers", got).Must(t, V1)
		}
	})
}
