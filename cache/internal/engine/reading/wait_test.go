package reading

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/tiers"
	. "github.com/go-nearside/nearside/cache/internal/enginetest"
	"github.com/go-nearside/nearside/cache/internal/frame"
	"github.com/go-nearside/nearside/cache/internal/store"
)

// holder is another process that is loading keys.
type holder struct {
	*Cache
	leases map[string]*tiers.Item
}

func holdLeases(w *World, keys ...string) *holder {
	h := &holder{Cache: w.Cache(func(s *Setup) { s.Policy.LeaseTTL = time.Hour }), leases: map[string]*tiers.Item{}}
	for _, key := range keys {
		h.leases[key] = h.Lease(store.LeaseToRead, key)
	}
	return h
}

func TestWait_MessageEndsTheWaitOfItsKeyOnly(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f, h := newFixture(t, w), holdLeases(w, "a", "b")
		batch := Start(t, func() []*Op { return f.read(t.Context(), &Plan{Loader: f.Loader, Batch: true}, "a", "b") })
		Equal(t, "waits", f.Counters.LeaseWaits.Load(), 2)

		h.Fill(h.leases["a"], "first")
		h.Fill(h.leases["b"], "second")
		f.reader.Wake([]string{"a"})
		Equal(t, "the batch has returned", batch.Done(), false)
		f.reader.Wake([]string{"b"})
		f.is(batch.Result()[0].Result, "first from redis, hit")
		f.is(batch.Result()[1].Result, "second from redis, hit")
		Equal(t, "awaited keys", len(f.reader.resolver.waiters.byKey), 0)
	})
}

func TestWait_GetsTheResultOfARevokedLeaseWithoutKeepingIt(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f, h := newFixture(t, w), holdLeases(w, "k")
		call := f.start("k")
		h.Lose("k")
		h.Store.HandOff(t.Context(), []*store.Fill{h.Fill(h.leases["k"], "v")})
		w.Sleep(minPoll)
		Equal(t, "the origin", f.is(call.Result(), "v from redis, hit").Origin, 0)
		Equal(t, "the copy", f.LocalRow("k"), nil)
	})
}

// Otherwise the waiters of a key that changes faster than it loads would load it in turn.
func TestWait_EndsIfTheResultOfARevokedLeaseCannotBeShared(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f, h := newFixture(t, w), holdLeases(w, "k")
		w.Write("k", "v")
		call := f.start("k")
		h.Lose("k")
		holdLeases(w, "k")
		fill := h.Fill(h.leases["k"], "unshared", func(fill *store.Fill) { fill.LocalOnly = true })
		h.Store.HandOff(t.Context(), []*store.Fill{fill})
		w.Sleep(minPoll)
		Equal(t, "the read has returned", call.Done(), true)
		f.is(call.Result(), "v from loader, wait")
	})
}

func TestWait_EndsWithALoadWithoutTheLease(t *testing.T) {
	hedging := func(s *Setup) { s.Policy.Hedge = true }
	for name, test := range map[string]struct {
		option   Option
		after    time.Duration
		timeouts uint64
		stored   string
	}{
		"without LeaseWait": {withoutLeaseWait, 0, 0, None},
		"after LeaseWait":   {Stale, LoadTimeout, 1, None},
		"as a hedge":        {hedging, 1500 * time.Millisecond, 1, "v"},
	} {
		Case(t, name, func(t *testing.T, w *World) {
			f := newFixture(t, w, test.option)
			holdLeases(w, "k")
			w.Write("k", "v")
			began := time.Now()
			f.get("k")
			f.Near("the wait", f.Now().Add(time.Since(began)-maxPoll/2), test.after)
			Equal(t, "waits", f.Counters.LeaseWaits.Load(), test.timeouts)
			Equal(t, "timeouts", f.Counters.LeaseTimeouts.Load(), test.timeouts)
			Equal(t, "the entry", f.Stored("k"), test.stored)
		})
	}
}

func TestWait_TakesOverTheLeaseOfADeadHolder(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w)
		holdLeases(w, "k")
		spy := f.Spy()
		f.start("k")
		w.Sleep(LeaseTTL)
		Equal(t, "lease requests within its TTL", spy.Calls("Lease"), 0)
		w.Sleep(2 * maxPoll)
		Equal(t, "there are some later", spy.Calls("Lease") > 0, true)
	})
}

func TestWait_EndsWithItsCallersOrItsClient(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w)
		holdLeases(w, "k")
		ctx, cancel := context.WithCancel(t.Context())
		f.startWith(ctx, f.plan(), "k")
		cancel()
		synctest.Wait()
		Equal(t, "flights after a cancellation", f.reader.InFlight(), 0)

		call := f.start("k")
		f.Process.Close()
		Is(t, call.Result().Err, base.ErrClosed)
		Equal(t, "flights after Close", f.reader.InFlight(), 0)
	})
}

func TestWait_LoaderStopsWaitingForAPossibleCycle(t *testing.T) {
	for _, joins := range []bool{false, true} {
		Run(t, func(t *testing.T, w *World) {
			inner := newFixture(t, w)
			holdLeases(w, "k")
			if joins {
				inner.start("k")
			}
			call := inner.builtFrom("k").start("p")
			delay := inner.Runner.History.HedgeDelay()
			w.Sleep(delay - maxPoll)
			Equal(t, "it has returned early", call.Done(), false)
			w.Sleep(2 * maxPoll)
			Equal(t, "it has returned after the hedge delay", call.Done(), true)
		})
	}
}

func TestWait_RecursiveLoaderDoesNotWaitButOtherCallersDo(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		holdLeases(w, "parent")
		var f *fixture
		f = newFixture(t, w, Loading(func(ctx context.Context, key string) (string, error) {
			if key == "child" {
				f.read(ctx, f.plan(), "parent")
			}
			return "v", nil
		}))
		f.start("child").Result()
		Equal(t, "waits", f.Counters.LeaseWaits.Load(), 0)
		Equal(t, "an ordinary caller has returned", f.start("parent").Done(), false)
	})
}

func TestWait_ContinuesForCallersWithAStaleValue(t *testing.T) {
	for _, deleted := range []bool{false, true} {
		Run(t, func(t *testing.T, w *World) {
			f := newFixture(t, w, Stale, withSoftTimeout, WithoutLocal)
			f.expire("k", "old")
			w.Cache().Lease(store.LeaseToRead, "k")
			w.Write("k", "new")
			release := w.HoldLoad()
			call := Start(t, func() *Op { return f.read(t.Context(), f.plan(), "k")[0] })
			if deleted {
				f.Lose("k")
				w.Sleep(minPoll)
			}
			w.Sleep(softTimeout)
			Equal(t, "the caller has a stale value", call.Done(), !deleted)

			w.Sleep(LeaseTTL) // the holder is dead
			release()
			Equal(t, "the entry", f.Stored("k"), "new")
			Is(t, call.Result().group.Context.Err(), context.Canceled)
		})
	}
}

func TestWait_EndsIfTheHoldersEntryIsOutdated(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		inner := newFixture(t, w)
		f, other := inner.builtFrom("k"), w.Process().Cache("outer")
		spy := f.Spy()
		outdatedAndLeasedAgain := func() {
			other.Put("p", "without dependencies")
			spy.Before("Lease", func() {
				other.Lose("p")
				other.Lease(store.LeaseToRead, "p")
			})
		}

		outdatedAndLeasedAgain()
		call := f.start("p")
		w.Sleep(maxPoll)
		Equal(t, "an entry from before the wait has ended it", call.Done(), false)
		outdatedAndLeasedAgain()
		w.Sleep(maxPoll)
		f.is(call.Result(), "page from loader, wait")
	})
}

func TestHedgeDue_StartsAgainWithEachLeaseAndEachHedge(t *testing.T) {
	first, second := frame.Token{1}, frame.Token{2}
	var w waiter
	for _, step := range []struct {
		holder frame.Token
		waited time.Duration
		want   bool
	}{{frame.Token{}, 11, false}, {first, 11, true}, {first, 21, false}, {first, 22, true}, {second, 40, false}, {second, 50, false}, {second, 51, true}} {
		if got := w.hedgeDue(step.holder, step.waited, 10); got != step.want {
			t.Errorf("after %d: got %t", step.waited, got)
		}
	}
}

func TestWaiters_RemoveOnlyTheirOwnEntry(t *testing.T) {
	var all waiters
	first, second := new(waiter), new(waiter)
	removeFirst := all.add("k", first)
	all.add("k", second)
	removeFirst()
	all.wake([]string{"k"})
	Equal(t, "woken", [2]bool{first.woken.Load(), second.woken.Load()}, [2]bool{false, true})
}

func TestChurn_RemembersOneHashForAWhile(t *testing.T) {
	var churn churnTable
	churn.record(1, 10)
	Equal(t, "active", churn.active(1, 9), true)
	Equal(t, "at its end", churn.active(1, 10), false)
	Equal(t, "another hash in its slot", churn.active(1+uint64(len(churn.slots)), 9), false)
}

func TestNoteStale_KeepsOnlyAnExpiredValue(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		keeps := func(f *fixture, lookup store.Lookup) bool {
			var missed flight
			missed.Lookup = lookup
			f.reader.resolver.noteStale(&missed)
			return missed.stale != nil
		}
		f := newFixture(t, w)
		Equal(t, "an expired value", keeps(f, store.Lookup{Stale: true}), true)
		Equal(t, "a lease", keeps(f, store.Lookup{State: store.StateLeased}), false)
		Equal(t, "an expired placeholder", keeps(newFixture(t, w, LocalOnly), store.Lookup{Stale: true}), false)
	})
}

func TestMayHedge_NeedsALeaseAndTheServersTime(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w)
		may := func(state store.State) bool {
			slow := &flight{hedge: true}
			slow.State = state
			return f.reader.resolver.mayHedge(slow)
		}
		Equal(t, "a lease", may(store.StateLeased), true)
		Equal(t, "a miss", may(store.StateMiss), false)
		f.Client.Clock.Forget()
		Equal(t, "a lease without the time", may(store.StateLeased), false)
	})
}
