package faults

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/transport"
)

func TestBreaker_InvalidationsAreQueuedWithoutWaiting(t *testing.T) {
	for name, invalidate := range InvalidationScopes {
		t.Run(name, func(t *testing.T) {
			InFakeWorld(t, func(t *testing.T, w *World) {
				defaultBudgets := func(s *Setup) { s.Config.ReadBudget, s.Config.WriteBudget = 0, 0 }
				writer := w.LiveInstance(t, Tagged, defaultBudgets)
				w.Put("k", OldRow)
				writer.AwaitLocal(t, "k", OldRow)

				w.Fake.Down()
				for n := 0; writer.Client.Stats().OpenBreakers == 0; n++ {
					_, _ = writer.Get(t.Context(), fmt.Sprint(n))
				}
				w.Put("k", NewRow)
				began := time.Now()
				if err := invalidate(t.Context(), writer); !errors.Is(err, cache.ErrUnconfirmed) || time.Since(began) != 0 {
					t.Errorf("returned %v after %v", err, time.Since(began))
				}
				writer.MustGet(t, "k", NewRow)

				w.Fake.Up()
				time.Sleep(3500 * time.Millisecond) // the documented bound
				w.Instance(t, Tagged).MustGet(t, "k", NewRow)
			})
		})
	}
}

// A Redis that is too slow for ReadBudget opens the circuit breaker, but still confirms a logout within WriteBudget.
func TestBreaker_SlowReadsDoNotStopInvalidations(t *testing.T) {
	redistest.Slow(t)
	scopes := maps.Clone(InvalidationScopes)
	scopes["a transaction"] = func(ctx context.Context, i *Instance) error {
		inTx, finish := cache.InTx(ctx)
		return errors.Join(i.Invalidate(inTx, "k"), finish())
	}
	for name, invalidate := range scopes {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := NewWorld(t)
			proxy := redistest.NewProxy(t, w.Server.Addr())
			slow := w.Instance(t, Tagged, Through(proxy), func(s *Setup) { s.Config.ReadBudget = 100 * time.Millisecond })
			w.Put("k", OldRow)
			other := w.Instance(t, Tagged)
			other.MustGet(t, "k", OldRow)
			AwaitIdle(t, other.Client)

			proxy.Delay(redistest.ToClient, 150*time.Millisecond)
			openBreaker(t, slow)
			w.Put("k", NewRow)
			MustDo(t, invalidate(t.Context(), slow))
			w.Instance(t, Tagged).MustGet(t, "k", NewRow)
		})
	}
}

func TestBreaker_SlowReadsDoNotStopADurableLogout(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	w := NewWorldOn(t, redistest.Start(t))
	w.Server.Replica(t)
	proxy := redistest.NewProxy(t, w.Server.Addr())
	other := w.Instance(t, Authoritative)
	slow := w.Instance(t, Authoritative, Through(proxy), func(s *Setup) { s.Config.ReadBudget, s.Policy.WaitReplicas = 100*time.Millisecond, 1 })
	MustDo(t, other.Set(t.Context(), "k", V1))

	proxy.Delay(redistest.ToClient, 150*time.Millisecond)
	openBreaker(t, slow)
	MustDo(t, slow.Invalidate(t.Context(), "k"))
	w.Lacks(t, other, "k", V1)
}

// While Redis hangs, only the first invalidation waits for its budget. That is forgotten when Redis recovers.
func TestBreaker_InvalidationsReturnEarlyAfterOneHasFailed(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	w := NewWorldOn(t, redistest.Start(t))
	i := w.Instance(t, func(s *Setup) { s.Config.ReadBudget, s.Config.WriteBudget = 100*time.Millisecond, 200*time.Millisecond })
	for outage := range 2 {
		w.Server.Pause(t)
		openBreaker(t, i)
		for n := range 3 {
			err := i.Invalidate(t.Context(), "k")
			IsUnconfirmed(t, "Invalidate", err)
			if early := errors.Is(err, transport.ErrBreakerOpen); early != (n > 0) {
				t.Errorf("outage %d, call %d: %v", outage, n, err)
			}
		}
		w.Server.Resume(t)
		Eventually(t, "the recovery", func() bool { return i.Client.Stats().OpenBreakers == 0 && i.Stats().UnconfirmedKeys == 0 })
	}
}

// openBreaker reads until the circuit breaker is open.
func openBreaker(t *testing.T, i *Instance) {
	t.Helper()
	Eventually(t, "an open breaker", func() bool {
		_, _ = i.Get(cache.Consistent(t.Context()), "absent")
		return i.Client.Stats().OpenBreakers == 1
	})
}
