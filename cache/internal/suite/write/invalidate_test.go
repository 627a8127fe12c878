package write

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// A load that began before Invalidate must not restore the old value. Its waiters may receive that value, but
// neither tier stores it.
func TestInvalidate_OvertakenLoadIsNotCached(t *testing.T) {
	for name, read := range Readers {
		for _, between := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, invalidated here, read between %v", name, between), func(t *testing.T) {
				w := NewWorld(t)
				a, b := w.Instance(t), w.Instance(t)
				w.Put("k", V1)
				gate := w.Hold(t)
				first := Start(func() (string, error) { return read(t.Context(), a, "k") })
				gate.Await(t, "the first load")
				w.Put("k", V2)
				MustDo(t, a.Invalidate(t.Context(), "k"))
				if between {
					a.MustGet(t, "k", V2) // the first load is still running
				}
				gate.Open()
				Receive(t, "the first caller", first).OneOf(t, V1, V2)
				AwaitIdle(t, a.Client)
				w.Lacks(t, a, "k", V1)
				a.MustGet(t, "k", V2)
				b.MustGet(t, "k", V2)
				AwaitIdle(t, a.Client)
				w.Holds(t, a, "k", V2)
				a.MustGetFrom(t, "k", V2, cache.TierLocal)
			})
		}
		t.Run(name+", invalidated by another process", func(t *testing.T) {
			w := NewWorld(t)
			a, b := w.Instance(t), w.Instance(t)
			w.Put("k", V1)
			gate := w.Hold(t)
			first := Start(func() (string, error) { return read(t.Context(), a, "k") })
			gate.Await(t, "the first load")
			w.Put("k", V2)
			MustDo(t, b.Invalidate(t.Context(), "k"))
			gate.Open()
			Receive(t, "the first caller", first).OneOf(t, V1, V2)
			AwaitIdle(t, a.Client)
			w.Lacks(t, a, "k", V1)
			a.MustGet(t, "k", V2) // a fill that Redis rejected is not cached locally either
			b.MustGet(t, "k", V2)
			AwaitIdle(t, a.Client)
			w.Holds(t, a, "k", V2)
		})
	}
	t.Run("Fetch, invalidated here", func(t *testing.T) {
		w := NewWorld(t)
		a := w.Instance(t)
		w.Put("k", V2)
		gate := NewGate(t)
		first := Start(func() (string, error) {
			return a.Fetch(t.Context(), "k", func(ctx context.Context) (string, error) { return V1, gate.Pass(ctx) })
		})
		gate.Await(t, "the first load")
		MustDo(t, a.Invalidate(t.Context(), "k"))
		gate.Open()
		Receive(t, "the first caller", first).OneOf(t, V1, V2)
		AwaitIdle(t, a.Client)
		w.Lacks(t, a, "k", V1)
		a.MustGet(t, "k", V2)
	})
}

// If Invalidate runs after a value was read from Redis but before it is stored locally, the local tier must
// not serve that value.
func TestInvalidate_BetweenRedisReadAndLocalFill(t *testing.T) {
	OnBothTransports(t, func(t *testing.T, valved func(*Setup)) {
		t.Run("the reply is in transit", func(t *testing.T) {
			w := NewWorld(t)
			a, b := w.Instance(t, valved), w.Instance(t)
			MustDo(t, b.Set(t.Context(), "k", V1))
			reply := a.Valve.After(t, ARead)
			first := a.StartGet(t.Context(), "k")
			reply.Await(t, "the reply of Redis")
			w.Put("k", V2)
			MustDo(t, a.Invalidate(t.Context(), "k"))
			reply.Open()
			Receive(t, "the first caller", first).OneOf(t, V1, V2)
			AwaitIdle(t, a.Client)
			a.MustGet(t, "k", V2)
		})
		t.Run("read while the delete is in transit", func(t *testing.T) {
			w := NewWorld(t)
			a := w.Instance(t, valved)
			MustDo(t, a.Set(t.Context(), "k", V1))
			w.Put("k", V2)
			request := a.Valve.Before(t, a.DeleteOf(t, "k"))
			invalidated := a.StartInvalidate(t.Context(), "k")
			request.Await(t, "the delete")
			a.MustGet(t, "k", V1) // from Redis, since the delete has not arrived
			request.Open()
			MustDo(t, Receive(t, "Invalidate", invalidated).Err)
			a.MustGet(t, "k", V2)
		})
		t.Run("the reply is in transit to another process", func(t *testing.T) {
			w := NewWorld(t)
			a, b := w.Instance(t), w.Instance(t, valved, LocalTTL(100*time.Millisecond))
			MustDo(t, a.Set(t.Context(), "k", V1))
			reply := b.Valve.After(t, ARead)
			first := b.StartGet(t.Context(), "k")
			reply.Await(t, "the reply of Redis")
			w.Put("k", V2)
			MustDo(t, a.Invalidate(t.Context(), "k"))
			reply.Open()
			Receive(t, "the first caller", first).OneOf(t, V1, V2)
			a.MustGet(t, "k", V2)
			if !redistest.Within(2*time.Second, func() bool { v, err := b.Get(t.Context(), "k"); return v == V2 && err == nil }) {
				t.Error("B serves an invalidated value far beyond its LocalTTL")
			}
			b.MustGet(t, "k", V2)
		})
	})
}

// A caller that arrives after Invalidate must not join the earlier load. It starts a new one, which later
// callers share.
func TestInvalidate_LaterCallersShareANewLoad(t *testing.T) {
	w := NewWorld(t)
	a := w.Instance(t)
	w.Put("k", V1)
	gate1, gate2 := w.Hold(t), w.Hold(t)
	caller1 := a.StartGet(t.Context(), "k")
	gate1.Await(t, "the first load")
	w.Put("k", V2)
	MustDo(t, a.Invalidate(t.Context(), "k"))

	caller2 := a.StartGet(t.Context(), "k")
	gate2.Await(t, "a new load for callers after Invalidate")
	caller3 := a.StartGet(t.Context(), "k")
	Eventually(t, "the third caller joins", func() bool { return a.Stats().Joined == 1 })

	gate1.Open()
	Receive(t, "the first caller", caller1).Must(t, V1)
	Eventually(t, "the first load is discarded", func() bool { return a.Stats().FillsRefused == 1 })
	if n := a.Stats().InFlight; n != 1 {
		t.Errorf("%d flights, want the second one alone", n)
	}
	caller4 := a.StartGet(t.Context(), "k") // finishing the first flight must not unregister the second
	Eventually(t, "the fourth caller joins", func() bool { return a.Stats().Joined == 2 })

	gate2.Open()
	for _, caller := range []<-chan Answer[string]{caller2, caller3, caller4} {
		Receive(t, "a caller after Invalidate", caller).Must(t, V2)
	}
	AwaitIdle(t, a.Client)
	w.Holds(t, a, "k", V2)
	a.MustGetFrom(t, "k", V2, cache.TierLocal)
	if n := w.Loads(); n != 2 {
		t.Errorf("%d loads, want 2", n)
	}
}
