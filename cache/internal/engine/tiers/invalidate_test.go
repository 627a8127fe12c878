package tiers_test

import (
	"cmp"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/go-nearside/nearside/cache/internal/engine/tiers"
	. "github.com/go-nearside/nearside/cache/internal/enginetest"
	"github.com/go-nearside/nearside/cache/internal/pending"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/hook"
)

func TestInvalidator_CountsKeysAndCalls(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		c := w.Cache()
		c.Copy("kept", "v")
		c.Invalidator.Invalidate(t.Context(), nil)
		c.Invalidator.Invalidate(t.Context(), []string{c.Address("a").Physical, c.Address("b").Physical})
		c.Invalidator.InvalidateBefore(t.Context(), []string{c.Address("c").Physical}, []store.Cutoff{{}})
		Equal(t, "invalidated keys", c.Counters.Invalidated.Load(), 3)
		Equal(t, "another key", Text(c.LocalRow("kept")), "v")

		Is(t, c.Invalidator.InvalidateAll(t.Context()), nil)
		Equal(t, "calls of InvalidateAll", c.Counters.InvalidatedAll.Load(), 1)
	})
}

func TestInvalidate_EvictsBeforeAndAfterTheDelete(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		c := w.Cache()
		c.Copy("k", "old")
		c.Spy().Before("Delete", func() {
			Equal(t, "the copy before the delete", c.LocalRow("k"), nil)
			item := c.Item("k")
			c.StoreCopy(item, NewRow("k", "old"), 1, lifeOf(c)) // as a read that has begun earlier would
			Equal(t, "the copy of a concurrent read", Text(c.LocalRow("k")), "old")
		})
		c.Invalidate("k")
		Equal(t, "the copy after the delete", c.LocalRow("k"), nil)
	})
}

func TestInvalidateAll_EvictsEvenIfRedisFails(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		c := w.Cache()
		c.Copy("k", "old")
		c.Process.Delivery.Sends.Close(0) // so that nothing is sent
		Is(t, c.Invalidator.InvalidateAll(t.Context()), pending.ErrClosed)
		Equal(t, "the copy", c.LocalRow("k"), nil)
	})
}

// subscriber is a cache that receives the messages of other processes.
type subscriber struct {
	*Cache
	woken atomic.Pointer[[]string]
	stop  func()
}

func subscribe(w *World, options ...Option) *subscriber {
	s := &subscriber{Cache: w.Process(WithBus).Cache("c", options...)}
	s.stop = s.Invalidator.Subscribe(hook.Of(s.Process.Bus), func(encoded []string) { s.woken.Store(new(slices.Clone(encoded))) })
	return s
}

// replayed simulates a failover, and returns the cutoff of the delete that is then pending for a key.
func (s *subscriber) replayed(key string) store.Cutoff {
	synctest.Wait()
	s.Pending.Replay(0)
	_, cutoff := s.Pending.Newest(s.Address(key).Physical)
	return cutoff
}

func TestSubscribe_AppliesMessagesUntilItIsStopped(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		s, sender := subscribe(w), subscribe(w)
		s.Copy("k", "old")
		sender.Invalidate("k")
		synctest.Wait()
		Equal(t, "the copy", s.LocalRow("k"), nil)
		Equal(t, "received keys", s.Counters.Received.Load(), 1)
		if woken := s.woken.Load(); woken == nil || !slices.Equal(*woken, []string{"k"}) {
			t.Errorf("woke the waiters for %v", woken)
		}

		s.stop()
		s.Copy("k", "new")
		sender.Invalidate("k")
		synctest.Wait()
		Equal(t, "the copy after the end of the subscription", Text(s.LocalRow("k")), "new")
	})
}

func TestSubscribe_RemembersWhatTheWriterHasRemoved(t *testing.T) {
	for name, options := range map[string][]Option{"a loader": nil, "no loader": {WithoutLoader}} {
		Case(t, name, func(t *testing.T, w *World) {
			s, writer := subscribe(w, options...), subscribe(w, options...)
			writer.Invalidate("k")
			cutoff := s.replayed("k")
			Equal(t, "the cutoff is exact", cutoff.Exact(), true)
			Equal(t, "the cutoff", cutoff.Extent, writer.replayed("k").Extent)
		})
	}
}

func TestSubscribe_OnlyAWriteCancelsTheReplayOfADeniedKey(t *testing.T) {
	denying := func(s *Setup) { s.DeniesAccess = true }
	swap := func(t *testing.T, c *subscriber, item *tiers.Item) error {
		w := &store.Swap{Fill: store.Fill{Request: &item.Request, Entry: NewRow("k", "new"), Payload: []byte("new"), TTL: TTL}}
		c.Store.Swap(t.Context(), []*store.Swap{w})
		return w.Err
	}
	for name, test := range map[string]struct {
		change   func(t *testing.T, c *subscriber, outdated *tiers.Item)
		replayed bool
	}{
		"a write": {change: func(t *testing.T, c *subscriber, _ *tiers.Item) { Is(t, swap(t, c, c.Lookup("k")), nil) }},
		"a refused write": {replayed: true, change: func(t *testing.T, c *subscriber, outdated *tiers.Item) {
			Is(t, swap(t, c, outdated), store.ErrChanged)
		}},
		"a replay": {replayed: true, change: func(t *testing.T, c *subscriber, _ *tiers.Item) {
			outcomes, err := c.Store.Delete(t.Context(), c.Client.Delivery.Redis.Do, []string{c.Address("k").Physical}, []store.Cutoff{c.replayed("k")})
			Is(t, cmp.Or(err, outcomes[0].Err), nil)
		}},
	} {
		Case(t, name, func(t *testing.T, w *World) {
			s, other := subscribe(w, Authoritative, denying), subscribe(w, Authoritative, denying)
			other.Put("k", "old")
			outdated := other.Lookup("k")
			other.Invalidate("k")
			synctest.Wait()
			received := s.Counters.Received.Load()

			test.change(t, other, outdated)
			synctest.Wait()
			Equal(t, "its message has arrived", s.Counters.Received.Load() > received, true)
			Equal(t, "the removal is replayed", s.replayed("k").Replayed != 0, test.replayed)
		})
	}
}

func TestSubscribe_DropsTheKeysThatAnotherProcessHasRepaired(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		s, other := subscribe(w), subscribe(w)
		other.Invalidate("k")
		cutoff := s.replayed("k")
		physical := s.Address("k").Physical
		Equal(t, "the delete is pending", s.Pending.Has(physical), true)

		other.Pending.Peers.AnnounceRepair(t.Context(), other.Client.Delivery.Redis.Do, []store.Repair{{Physical: physical, Extent: cutoff.Extent}}, TTL)
		synctest.Wait()
		Equal(t, "it is pending after the announcement", s.Pending.Has(physical), false)
	})
}

func TestSubscribe_LearnsTheEpochOfAnInvalidateAll(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		s, sender := subscribe(w), subscribe(w)
		s.Copy("k", "old")
		Is(t, sender.Invalidator.InvalidateAll(t.Context()), nil)
		synctest.Wait()
		Equal(t, "the copy", s.LocalRow("k"), nil)
		Equal(t, "the epoch", s.Validity.Epochs.Seen(), sender.Validity.Epochs.Seen())
		s.Pending.Replay(0)
		Equal(t, "the replays after a failover", s.Pending.Replayed.Load(), 1)
	})
}

func TestReplayPending_ExcludesRetries(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		c := w.Cache()
		pending := func(key string) bool { return c.ReplayPending(c.Address(key).Physical) }
		c.LeavePending("unconfirmed")
		c.LeaveReplay("replayed")
		Equal(t, "a replayed key", pending("replayed"), true)
		Equal(t, "an unconfirmed key", pending("unconfirmed"), false)
		Equal(t, "another key", pending("k"), false)
	})
}

func TestInvalidate_RetrySparesLaterValuesOnlyWithoutALoader(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		unlimited := func(c *Cache) bool {
			c.LeavePending("k")
			return c.Item("k").Cutoff.Covers(store.Unlimited)
		}
		Equal(t, "with a loader, it deletes any value", unlimited(w.Cache()), true)
		Equal(t, "without one, it deletes any value", unlimited(w.Cache(WithoutLoader)), false)
	})
}
