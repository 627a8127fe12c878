package cache_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
)

// The outer loader returns at its timeout, but the innermost one ignores its context.
func TestNested_SlotIsHeldUntilTheInnerLoaderReturns(t *testing.T) {
	for depth := 1; depth <= 2; depth++ {
		inNewsroom(t, func(t *testing.T, n *newsroom) {
			var started atomic.Int64
			hung := make(chan struct{})
			n.config.MaxLoads, n.policy.AuditRate = 2, 0
			n.loader = cache.Single(func(context.Context, int) (article, error) { started.Add(1); <-hung; return draft, nil })
			c := n.open()
			for i := range depth {
				c = mustNew(t, c.Client(), fmt.Sprint("page", i), cache.Single(c.Get), n.policy)
			}
			var err error
			for key := range 5 {
				_, err = c.Get(t.Context(), key)
			}
			if started.Load() != 2 || !errors.Is(err, cache.ErrOverloaded) {
				t.Errorf("depth %d: %d loaders are running with MaxLoads 2, and the last read returned %v", depth, started.Load(), err)
			}
			close(hung)
			if n.read(c, draft); c.Client().Stats().LoadsRunning != 0 {
				t.Errorf("depth %d: %d slots were not released", depth, c.Client().Stats().LoadsRunning)
			}
		})
	}
}

// After a bus gap, a nested read cannot join the load that holds the key's lease and is queued for the outer
// load's slot.
func TestNested_NoDeadlockWithAQueuedLeaseHolder(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		var a *instance
		in, resume := make(chan struct{}), make(chan struct{})
		a = w.instance(t, func(s *setup) {
			s.config.MaxLoads = 1
			s.policy.LoadTimeout = 3 * time.Second
			s.loader = cache.Single(func(ctx context.Context, key string) (string, error) {
				if key != "root" {
					return v1, nil
				}
				close(in)
				<-resume
				return a.Get(ctx, "y")
			})
		})
		root := a.startGet(t.Context(), "root")
		<-in
		y := a.startGet(t.Context(), "y")
		a.awaitLoads(t, 1, 1)
		a.client.DropLocal() // simulates a bus gap
		began := time.Now()
		close(resume)
		got := receive(t, "root", root)
		if got.err != nil || time.Since(began) > 0 {
			t.Errorf("root after %v: %q, %v", time.Since(began), got.value, got.err)
		}
		receive(t, "y", y)
	})
}

// In each process, the only slot is held by a load that reads a key whose lease belongs to a queued load in
// the other process.
func TestNested_NoDeadlockBetweenSaturatedProcesses(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		var a, b *instance
		aIn, bIn := make(chan struct{}), make(chan struct{})
		resume := make(chan struct{})
		mk := func(self **instance, in chan struct{}, root, inner string) *instance {
			return w.instance(t, withHeartbeat(fastHeartbeat), func(s *setup) {
				s.config.MaxLoads = 1
				s.policy.LoadTimeout = 4 * time.Second
				s.loader = cache.Single(func(ctx context.Context, key string) (string, error) {
					if key != root {
						return v1, nil
					}
					close(in)
					<-resume
					return (*self).Get(ctx, inner)
				})
			})
		}
		a = mk(&a, aIn, "root-a", "x")
		b = mk(&b, bIn, "root-b", "y")
		ra, rb := a.startGet(t.Context(), "root-a"), b.startGet(t.Context(), "root-b")
		<-aIn
		<-bIn
		y, x := a.startGet(t.Context(), "y"), b.startGet(t.Context(), "x") // leases taken, queued
		a.awaitLoads(t, 1, 1)
		b.awaitLoads(t, 1, 1)
		began := time.Now()
		close(resume)
		for name, c := range map[string]<-chan answer[string]{"root-a": ra, "root-b": rb, "x": x, "y": y} {
			got := receive(t, name, c)
			if got.err != nil || got.value != v1 {
				t.Errorf("%s after %v: %q, %v", name, time.Since(began), got.value, got.err)
			}
		}
		if took := time.Since(began); took > 0 {
			t.Errorf("took %v", took)
		}
	})
}

// A loader calls a second client, whose loader calls the first.
func TestNested_SlotIsReusedThroughAnotherClient(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		one := func(s *setup) { s.config.MaxLoads = 1; s.policy.LoadTimeout = 3 * time.Second }
		var c1, c2 *instance
		c1 = w.instance(t, one, func(s *setup) {
			s.loader = cache.Single(func(ctx context.Context, key string) (string, error) {
				if key == "leaf" {
					return v1, nil
				}
				return c2.Get(ctx, "mid")
			})
		})
		c2 = w.instance(t, one, func(s *setup) {
			s.config.Namespace = "other"
			s.loader = cache.Single(func(ctx context.Context, key string) (string, error) { return c1.Get(ctx, "leaf") })
		})
		began := time.Now()
		v, err := c1.Get(t.Context(), "root")
		if v != v1 || err != nil || time.Since(began) > 0 {
			t.Errorf("after %v: %q, %v", time.Since(began), v, err)
		}
	})
}

// Loads that start from the context of a finished load queue like any others.
func TestMaxLoads_ContextOfAFinishedLoadHoldsNoSlot(t *testing.T) {
	w := newWorld(t)
	var a *instance
	var running, most atomic.Int64
	ended, release := make(chan struct{}), make(chan struct{})
	var bg sync.WaitGroup
	a = w.instance(t, func(s *setup) {
		s.config.MaxLoads = 1
		s.loader = cache.Single(func(ctx context.Context, key string) (string, error) {
			if key == "root" {
				for i := range 20 {
					bg.Go(func() {
						<-ended
						_, _ = a.Get(context.WithoutCancel(ctx), fmt.Sprint("related-", i)) // warms related keys
					})
				}
				return v1, nil
			}
			n := running.Add(1)
			defer running.Add(-1)
			for m := most.Load(); n > m && !most.CompareAndSwap(m, n); m = most.Load() {
			}
			<-release
			return v1, nil
		})
	})
	a.mustGet(t, "root", v1)
	a.awaitLoads(t, 0, 0)
	close(ended)
	a.awaitLoads(t, 1, 4)
	eventually(t, "those beyond the queue are refused", func() bool { return a.client.Stats().Overloaded == 15 })
	close(release)
	bg.Wait()
	if most.Load() > 1 {
		t.Errorf("%d loads ran concurrently, MaxLoads is 1", most.Load())
	}
}

// The batch stops even if the function ignores its context.
func TestMaxLoads_SingleBatchStopsOnCancellation(t *testing.T) {
	w := newWorld(t)
	var calls atomic.Int64
	a := w.instance(t, func(s *setup) {
		s.loader = cache.Single(func(context.Context, string) (string, error) { // like a driver that ignores its context
			calls.Add(1)
			time.Sleep(5 * time.Millisecond)
			return v1, nil
		})
	})
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	_, _ = a.GetMany(ctx, bulk("k", 1000))
	eventually(t, "the load is canceled", func() bool { return a.client.Stats().LoadsRunning < 16 })
	n := calls.Load()
	a.client.Idle(t)
	if m := calls.Load(); m > n+16 {
		t.Errorf("%d calls when the caller left, %d in total", n, m)
	}
}

// No read counts as degraded while Redis is healthy.
func TestStats_CancellationIsNotCountedAsDegraded(t *testing.T) {
	onBothTransports(t, func(t *testing.T, valved func(*setup)) {
		for _, fb := range []cache.Fallback{cache.FallbackLoader, cache.FallbackError} {
			w := newWorld(t)
			a := w.instance(t, valved, func(s *setup) { s.policy.Fallback = fb })
			w.warmUp(t, a)
			for i := range 20 {
				ctx, cancel := context.WithCancel(t.Context())
				h := a.valve.before(t, aScript)
				got := a.startGet(ctx, fmt.Sprint("k", i))
				h.await(t, "lease")
				cancel()
				<-got
				h.open()
				a.client.Idle(t)
			}
			s := a.Stats()
			if s.Degraded+s.Unavailable > 0 {
				t.Errorf("%s: degraded %d unavailable %d with a healthy Redis", fb, s.Degraded, s.Unavailable)
			}
		}
	})
}

func TestNested_OwnKeyFailsAndSiblingSucceeds(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		var a *instance
		var other *cache.Cache[string, string]
		a = w.instance(t, func(s *setup) {
			s.loader = cache.Single(func(ctx context.Context, key string) (string, error) {
				switch key {
				case "itself":
					return a.Get(ctx, key)
				case "sibling":
					found, err := a.GetMany(ctx, []string{"wanted"})
					return found["wanted"], err
				case "roundabout":
					return other.Get(ctx, key)
				}
				return v1, nil
			})
		})
		other, err := cache.New(a.client, "other", cache.Single(func(ctx context.Context, key string) (string, error) { return a.Get(ctx, key) }), cache.Policy{TTL: time.Minute})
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
		if err != nil || found["wanted"] != v1 || found["sibling"] != v1 {
			t.Errorf("a batch in which one key needs another: %q, %v", found, err)
		}
		if took := time.Since(began); took > 0 {
			t.Errorf("all of it took %v", took)
		}
		if v, err := a.Get(t.Context(), "wanted"); v != v1 || err != nil {
			t.Errorf("afterwards: %q, %v", v, err)
		}
	})
}
