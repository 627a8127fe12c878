package load

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
)

// The outer loader returns at its timeout, but the innermost one ignores its context.
func TestNested_SlotIsHeldUntilTheInnerLoaderReturns(t *testing.T) {
	for depth := 1; depth <= 2; depth++ {
		InNewsroom(t, func(t *testing.T, n *Newsroom) {
			var started atomic.Int64
			hung := make(chan struct{})
			n.Config.MaxLoads, n.Policy.AuditRate = 2, 0
			n.Loader = cache.Single(func(context.Context, int) (Article, error) { started.Add(1); <-hung; return Draft, nil })
			c := n.Open()
			for i := range depth {
				c = MustNew(t, c.Client(), fmt.Sprint("page", i), cache.Single(c.Get), n.Policy)
			}
			var err error
			for key := range 5 {
				_, err = c.Get(t.Context(), key)
			}
			if started.Load() != 2 || !errors.Is(err, cache.ErrOverloaded) {
				t.Errorf("depth %d: %d loaders are running with MaxLoads 2, and the last read returned %v", depth, started.Load(), err)
			}
			close(hung)
			if n.Read(c, Draft); c.Client().Stats().LoadsRunning != 0 {
				t.Errorf("depth %d: %d slots were not released", depth, c.Client().Stats().LoadsRunning)
			}
		})
	}
}

// After a bus gap, a nested read cannot join the load that holds the key's lease and is queued for the outer
// load's slot.
func TestNested_NoDeadlockWithAQueuedLeaseHolder(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		var a *Instance
		in, resume := make(chan struct{}), make(chan struct{})
		a = w.Instance(t, func(s *Setup) {
			s.Config.MaxLoads = 1
			s.Policy.LoadTimeout = 3 * time.Second
			s.Loader = cache.Single(func(ctx context.Context, key string) (string, error) {
				if key != "root" {
					return V1, nil
				}
				close(in)
				<-resume
				return a.Get(ctx, "y")
			})
		})
		root := a.StartGet(t.Context(), "root")
		<-in
		y := a.StartGet(t.Context(), "y")
		awaitLoads(t, a, 1, 1)
		DropLocal(a.Client) // simulates a bus gap
		began := time.Now()
		close(resume)
		got := Receive(t, "root", root)
		if got.Err != nil || time.Since(began) > 0 {
			t.Errorf("root after %v: %q, %v", time.Since(began), got.Value, got.Err)
		}
		Receive(t, "y", y)
	})
}

// In each process, the only slot is held by a load that reads a key whose lease belongs to a queued load in
// the other process.
func TestNested_NoDeadlockBetweenSaturatedProcesses(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		var a, b *Instance
		aIn, bIn := make(chan struct{}), make(chan struct{})
		resume := make(chan struct{})
		mk := func(self **Instance, in chan struct{}, root, inner string) *Instance {
			return w.Instance(t, WithHeartbeat(FastHeartbeat), func(s *Setup) {
				s.Config.MaxLoads = 1
				s.Policy.LoadTimeout = 4 * time.Second
				s.Loader = cache.Single(func(ctx context.Context, key string) (string, error) {
					if key != root {
						return V1, nil
					}
					close(in)
					<-resume
					return (*self).Get(ctx, inner)
				})
			})
		}
		a = mk(&a, aIn, "root-a", "x")
		b = mk(&b, bIn, "root-b", "y")
		ra, rb := a.StartGet(t.Context(), "root-a"), b.StartGet(t.Context(), "root-b")
		<-aIn
		<-bIn
		y, x := a.StartGet(t.Context(), "y"), b.StartGet(t.Context(), "x") // leases taken, queued
		awaitLoads(t, a, 1, 1)
		awaitLoads(t, b, 1, 1)
		began := time.Now()
		close(resume)
		for name, c := range map[string]<-chan Answer[string]{"root-a": ra, "root-b": rb, "x": x, "y": y} {
			got := Receive(t, name, c)
			if got.Err != nil || got.Value != V1 {
				t.Errorf("%s after %v: %q, %v", name, time.Since(began), got.Value, got.Err)
			}
		}
		if took := time.Since(began); took > 0 {
			t.Errorf("took %v", took)
		}
	})
}

// A loader calls a second client, whose loader calls the first.
func TestNested_SlotIsReusedThroughAnotherClient(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		one := func(s *Setup) { s.Config.MaxLoads = 1; s.Policy.LoadTimeout = 3 * time.Second }
		var c1, c2 *Instance
		c1 = w.Instance(t, one, func(s *Setup) {
			s.Loader = cache.Single(func(ctx context.Context, key string) (string, error) {
				if key == "leaf" {
					return V1, nil
				}
				return c2.Get(ctx, "mid")
			})
		})
		c2 = w.Instance(t, one, func(s *Setup) {
			s.Config.Namespace = "other"
			s.Loader = cache.Single(func(ctx context.Context, key string) (string, error) { return c1.Get(ctx, "leaf") })
		})
		began := time.Now()
		v, err := c1.Get(t.Context(), "root")
		if v != V1 || err != nil || time.Since(began) > 0 {
			t.Errorf("after %v: %q, %v", time.Since(began), v, err)
		}
	})
}

// Loads that start from the context of a finished load queue like any others.
func TestMaxLoads_ContextOfAFinishedLoadHoldsNoSlot(t *testing.T) {
	w := NewWorld(t)
	var a *Instance
	var running, most atomic.Int64
	ended, release := make(chan struct{}), make(chan struct{})
	var bg sync.WaitGroup
	a = w.Instance(t, func(s *Setup) {
		s.Config.MaxLoads = 1
		s.Loader = cache.Single(func(ctx context.Context, key string) (string, error) {
			if key == "root" {
				for i := range 20 {
					bg.Go(func() {
						<-ended
						_, _ = a.Get(context.WithoutCancel(ctx), fmt.Sprint("related-", i)) // warms related keys
					})
				}
				return V1, nil
			}
			n := running.Add(1)
			defer running.Add(-1)
			for m := most.Load(); n > m && !most.CompareAndSwap(m, n); m = most.Load() {
			}
			<-release
			return V1, nil
		})
	})
	a.MustGet(t, "root", V1)
	awaitLoads(t, a, 0, 0)
	close(ended)
	awaitLoads(t, a, 1, 4)
	Eventually(t, "those beyond the queue are refused", func() bool { return a.Client.Stats().Overloaded == 15 })
	close(release)
	bg.Wait()
	if most.Load() > 1 {
		t.Errorf("%d loads ran concurrently, MaxLoads is 1", most.Load())
	}
}

// The batch stops even if the function ignores its context.
func TestMaxLoads_SingleBatchStopsOnCancellation(t *testing.T) {
	w := NewWorld(t)
	var calls atomic.Int64
	a := w.Instance(t, func(s *Setup) {
		s.Loader = cache.Single(func(context.Context, string) (string, error) { // like a driver that ignores its context
			calls.Add(1)
			time.Sleep(5 * time.Millisecond)
			return V1, nil
		})
	})
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	_, _ = a.GetMany(ctx, Bulk("k", 1000))
	Eventually(t, "the load is canceled", func() bool { return a.Client.Stats().LoadsRunning < 16 })
	n := calls.Load()
	AwaitIdle(t, a.Client)
	if m := calls.Load(); m > n+16 {
		t.Errorf("%d calls when the caller left, %d in total", n, m)
	}
}

// No read counts as degraded while Redis is healthy.
func TestStats_CancellationIsNotCountedAsDegraded(t *testing.T) {
	OnBothTransports(t, func(t *testing.T, valved func(*Setup)) {
		for _, fb := range []cache.Fallback{cache.FallbackLoader, cache.FallbackError} {
			w := NewWorld(t)
			a := w.Instance(t, valved, func(s *Setup) { s.Policy.Fallback = fb })
			w.WarmUp(t, a)
			for i := range 20 {
				ctx, cancel := context.WithCancel(t.Context())
				h := a.Valve.Before(t, AScript)
				got := a.StartGet(ctx, fmt.Sprint("k", i))
				h.Await(t, "lease")
				cancel()
				<-got
				h.Open()
				AwaitIdle(t, a.Client)
			}
			s := a.Stats()
			if s.Degraded+s.Unavailable > 0 {
				t.Errorf("%s: degraded %d unavailable %d with a healthy Redis", fb, s.Degraded, s.Unavailable)
			}
		}
	})
}

func TestNested_OwnKeyFailsAndSiblingSucceeds(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		var a *Instance
		var other *cache.Cache[string, string]
		a = w.Instance(t, func(s *Setup) {
			s.Loader = cache.Single(func(ctx context.Context, key string) (string, error) {
				switch key {
				case "itself":
					return a.Get(ctx, key)
				case "sibling":
					found, err := a.GetMany(ctx, []string{"wanted"})
					return found["wanted"], err
				case "roundabout":
					return other.Get(ctx, key)
				}
				return V1, nil
			})
		})
		other, err := cache.New(a.Client, "other", cache.Single(func(ctx context.Context, key string) (string, error) { return a.Get(ctx, key) }), cache.Policy{TTL: time.Minute})
		if err != nil {
			t.Fatal(err)
		}
		began := time.Now()
		for _, key := range []string{"itself", "roundabout"} {
			if _, err := a.Get(t.Context(), key); !errors.Is(err, cache.ErrNested) {
				t.Errorf("%s: %v, want ErrNested", key, err)
			}
		}
		found, err := a.GetMany(t.Context(), []string{"sibling", "wanted"})
		if err != nil || found["wanted"] != V1 || found["sibling"] != V1 {
			t.Errorf("a batch in which one key needs another: %q, %v", found, err)
		}
		if took := time.Since(began); took > 0 {
			t.Errorf("all of it took %v", took)
		}
		if v, err := a.Get(t.Context(), "wanted"); v != V1 || err != nil {
			t.Errorf("afterwards: %q, %v", v, err)
		}
	})
}
