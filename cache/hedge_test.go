package cache_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
)

// Five instances that have never loaded anything wait for a slow one. Exactly one repeats the load,
// and the first of the two loads to finish serves everyone.
func TestHedge_OneWaiterRepeatsASlowLoad(t *testing.T) {
	for _, outcome := range []string{"holder hangs", "holder finishes first", "invalidated"} {
		t.Run(outcome, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			w.put("k", v1)
			// With this timeout, only hedging can end the wait before the test gives up.
			patient := func(s *setup) { s.policy.LoadTimeout = time.Hour }
			holder := w.instance(t, patient)
			original, _ := w.startHeld(t, holder, "k")
			repeated := w.hold(t)
			var waiters []*instance
			results := make(chan string, 5)
			for range cap(results) {
				i := w.instance(t, patient)
				waiters = append(waiters, i)
				go func() {
					v, _ := i.Get(t.Context(), "k")
					results <- v
				}()
			}
			repeated.await(t, "the second load")
			for _, i := range waiters {
				trips := i.client.Stats().RoundTrips
				eventually(t, "further polls", func() bool { return i.Stats().Loads > 0 || i.client.Stats().RoundTrips > trips+4 })
			}
			want, loads := v1, 2
			switch outcome {
			case "holder hangs":
				repeated.open()
			case "holder finishes first":
				original.open()
			case "invalidated":
				w.change(t, holder, "k", v2)
				want, loads = v2, 3
			}
			for range len(waiters) - 1 {
				if got := receive(t, "a waiter", results); got != want {
					t.Errorf("Get = %q, want %q", got, want)
				}
			}
			original.open()
			repeated.open()
			for _, i := range append(waiters, holder) {
				i.client.Idle(t)
			}
			w.holds(t, holder, "k", want)
			if w.loads() != loads {
				t.Errorf("%d loads, want %d", w.loads(), loads)
			}
		})
	}
}

func TestHedge_CanceledWaiterLeavesTheLease(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.put("k", v1)
	patient := func(s *setup) { s.policy.LoadTimeout = time.Hour }
	holder, waiter := w.instance(t, patient), w.instance(t, patient)
	original, first := w.startHeld(t, holder, "k")
	for range 2 { // the election can be repeated
		repeated := w.hold(t)
		ctx, cancel := context.WithCancel(t.Context())
		waiter.startGet(ctx, "k")
		repeated.await(t, "the repeated load")
		cancel()
		waiter.client.Idle(t)
	}
	original.open()
	receive(t, "the holder", first).must(t, v1)
	holder.client.Idle(t)
	w.holds(t, holder, "k", v1)
}

// fetchFor starts a read whose load takes some time. Its channel receives how long the read took.
func fetchFor(ctx context.Context, c *articles, key int, d time.Duration) <-chan time.Duration {
	took, began := make(chan time.Duration, 1), time.Now()
	go func() {
		_, _ = c.Fetch(ctx, key, func(ctx context.Context) (article, error) {
			select {
			case <-time.After(d):
			case <-ctx.Done():
			}
			return draft, ctx.Err()
		})
		took <- time.Since(began)
	}()
	time.Sleep(time.Millisecond)
	return took
}

// An instance without a free slot must not delay the others for longer than a hung one.
func TestHedge_RepeatsALoadThatWaitsForASlot(t *testing.T) {
	inNewsroom(t, func(t *testing.T, n *newsroom) {
		n.policy.AuditRate, n.config.MaxLoads = cache.Off, 1
		busy, idle := n.open(), n.open()
		fetchFor(t.Context(), busy, 2, 5*time.Second)
		queued := fetchFor(t.Context(), busy, 1, 0)
		if took := <-fetchFor(t.Context(), idle, 1, 0); took < 1500*time.Millisecond || took > 1600*time.Millisecond || idle.Stats().Loads != 1 {
			t.Errorf("%d loads after %v, want one at the first poll after 1.5s", idle.Stats().Loads, took)
		}
		<-queued
	})
}

// The first holder gives up just before the hedge delay, and one of two waiters takes its lease. The other must judge
// the new load by its own duration.
func TestHedge_DelayRestartsWithEachLease(t *testing.T) {
	for takes, wantLoads := range map[time.Duration][]uint64{time.Second: {0, 1}, 3 * time.Second: {1, 1}} {
		inNewsroom(t, func(t *testing.T, n *newsroom) {
			n.policy.AuditRate = cache.Off
			holder, a, b := n.open(), n.open(), n.open()
			ctx, cancel := context.WithTimeout(t.Context(), 1200*time.Millisecond)
			defer cancel()
			fetchFor(ctx, holder, 1, time.Hour)
			first, second := fetchFor(t.Context(), a, 1, takes), fetchFor(t.Context(), b, 1, takes)
			<-first
			<-second
			loads := []uint64{a.Stats().Loads, b.Stats().Loads}
			if slices.Sort(loads); !slices.Equal(loads, wantLoads) {
				t.Errorf("loads of %v: the waiters ran %v, want %v", takes, loads, wantLoads)
			}
		})
	}
}
