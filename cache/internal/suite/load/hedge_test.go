package load

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
)

// Five instances that have never loaded anything wait for a slow one. Exactly one repeats the load,
// and the first of the two loads to finish serves everyone.
func TestHedge_OneWaiterRepeatsASlowLoad(t *testing.T) {
	for _, outcome := range []string{"holder hangs", "holder finishes first", "invalidated"} {
		t.Run(outcome, func(t *testing.T) {
			t.Parallel()
			w := NewWorld(t)
			w.Put("k", V1)
			// With this timeout, only hedging can end the wait before the test gives up.
			patient := func(s *Setup) { s.Policy.LoadTimeout = time.Hour }
			holder := w.Instance(t, patient)
			original, _ := w.StartHeld(t, holder, "k")
			repeated := w.Hold(t)
			var waiters []*Instance
			results := make(chan string, 5)
			for range cap(results) {
				i := w.Instance(t, patient)
				waiters = append(waiters, i)
				go func() {
					v, _ := i.Get(t.Context(), "k")
					results <- v
				}()
			}
			repeated.Await(t, "the second load")
			for _, i := range waiters {
				trips := i.Client.Stats().RoundTrips
				Eventually(t, "further polls", func() bool { return i.Stats().Loads > 0 || i.Client.Stats().RoundTrips > trips+4 })
			}
			want, loads := V1, 2
			switch outcome {
			case "holder hangs":
				repeated.Open()
			case "holder finishes first":
				original.Open()
			case "invalidated":
				w.Change(t, holder, "k", V2)
				want, loads = V2, 3
			}
			for range len(waiters) - 1 {
				if got := Receive(t, "a waiter", results); got != want {
					t.Errorf("Get = %q, want %q", got, want)
				}
			}
			original.Open()
			repeated.Open()
			for _, i := range append(waiters, holder) {
				AwaitIdle(t, i.Client)
			}
			w.Holds(t, holder, "k", want)
			if w.Loads() != loads {
				t.Errorf("%d loads, want %d", w.Loads(), loads)
			}
		})
	}
}

func TestHedge_CanceledWaiterLeavesTheLease(t *testing.T) {
	t.Parallel()
	w := NewWorld(t)
	w.Put("k", V1)
	patient := func(s *Setup) { s.Policy.LoadTimeout = time.Hour }
	holder, waiter := w.Instance(t, patient), w.Instance(t, patient)
	original, first := w.StartHeld(t, holder, "k")
	for range 2 { // the election can be repeated
		repeated := w.Hold(t)
		ctx, cancel := context.WithCancel(t.Context())
		waiter.StartGet(ctx, "k")
		repeated.Await(t, "the repeated load")
		cancel()
		AwaitIdle(t, waiter.Client)
	}
	original.Open()
	Receive(t, "the holder", first).Must(t, V1)
	AwaitIdle(t, holder.Client)
	w.Holds(t, holder, "k", V1)
}

// An instance without a free slot must not delay the others for longer than a hung one.
func TestHedge_RepeatsALoadThatWaitsForASlot(t *testing.T) {
	InNewsroom(t, func(t *testing.T, n *Newsroom) {
		n.Policy.AuditRate, n.Config.MaxLoads = cache.Off, 1
		busy, idle := n.Open(), n.Open()
		FetchFor(t.Context(), busy, 2, 5*time.Second)
		queued := FetchFor(t.Context(), busy, 1, 0)
		if took := <-FetchFor(t.Context(), idle, 1, 0); took < 1500*time.Millisecond || took > 1600*time.Millisecond || idle.Stats().Loads != 1 {
			t.Errorf("%d loads after %v, want one at the first poll after 1.5s", idle.Stats().Loads, took)
		}
		<-queued
	})
}

// The first holder gives up just before the hedge delay, and one of two waiters takes its lease. The other must judge
// the new load by its own duration.
func TestHedge_DelayRestartsWithEachLease(t *testing.T) {
	for takes, wantLoads := range map[time.Duration][]uint64{time.Second: {0, 1}, 3 * time.Second: {1, 1}} {
		InNewsroom(t, func(t *testing.T, n *Newsroom) {
			n.Policy.AuditRate = cache.Off
			holder, a, b := n.Open(), n.Open(), n.Open()
			ctx, cancel := context.WithTimeout(t.Context(), 1200*time.Millisecond)
			defer cancel()
			FetchFor(ctx, holder, 1, time.Hour)
			first, second := FetchFor(t.Context(), a, 1, takes), FetchFor(t.Context(), b, 1, takes)
			<-first
			<-second
			loads := []uint64{a.Stats().Loads, b.Stats().Loads}
			if slices.Sort(loads); !slices.Equal(loads, wantLoads) {
				t.Errorf("loads of %v: the waiters ran %v, want %v", takes, loads, wantLoads)
			}
		})
	}
}
