package tiers_test

import (
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"

	. "github.com/go-nearside/nearside/cache/internal/enginetest"
	"github.com/go-nearside/nearside/cache/internal/pending"
	"github.com/go-nearside/nearside/cache/internal/store"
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
			target := c.Target("k")
			c.StoreCopy(target, NewRow("k", "old"), 1, lifeOf(c)) // as a read that has begun earlier would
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
	s.stop = s.Invalidator.Subscribe(s.Process.Bus, func(encoded []string) { s.woken.Store(new(slices.Clone(encoded))) })
	return s
}

// replayed simulates a failover, and returns the cutoff of the delete that is then pending for a key.
func (s *subscriber) replayed(key string) store.Cutoff {
	synctest.Wait()
	s.Pending.Replay()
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

func TestSubscribe_RemembersKeysThatARepairMayDelete(t *testing.T) {
	for name, test := range map[string]struct {
		options []Option
		prepare func(*subscriber)
		want    store.Cutoff
	}{
		"reloadable values":    {nil, (*subscriber).NoteReloadable, store.Unlimited},
		"an unproven loader":   {nil, func(*subscriber) {}, store.OnlyLoaded},
		"no loader":            {[]Option{WithoutLoader}, func(*subscriber) {}, store.Cutoff{}},
		"no loader, but Fetch": {[]Option{WithoutLoader}, (*subscriber).NoteFetch, store.OnlyLoaded},
	} {
		Case(t, name, func(t *testing.T, w *World) {
			s := subscribe(w, test.options...)
			test.prepare(s)
			subscribe(w).Invalidate("k")
			Equal(t, "the cutoff", s.replayed("k"), test.want)
		})
	}
}

func TestSubscribe_DropsTheKeysThatAnotherProcessHasRepaired(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		s, other := subscribe(w), subscribe(w)
		other.Invalidate("k")
		s.replayed("k")
		physical := s.Address("k").Physical
		Equal(t, "the delete is pending", s.Pending.Has(physical), true)

		other.Pending.Peers.AnnounceRepair(t.Context(), other.Client.Delivery.Redis.Do, []string{physical}, true, TTL)
		synctest.Wait()
		Equal(t, "it is pending after the announcement", s.Pending.Has(physical), false)
	})
}

func TestSubscribe_RemembersAnInvalidateAll(t *testing.T) {
	// receive returns a subscriber that gets the message while it can or cannot read the new epoch.
	receive := func(t *testing.T, w *World, reloadable, readsEpoch bool) *subscriber {
		s, sender := subscribe(w), subscribe(w)
		s.Copy("k", "old")
		if reloadable {
			s.NoteReloadable()
		}
		if !readsEpoch {
			s.Client.Work.Close(0)
		}
		Is(t, sender.Invalidator.InvalidateAll(t.Context()), nil)
		synctest.Wait()
		Equal(t, "the copy", s.LocalRow("k"), nil)
		Equal(t, "the new epoch is known", s.Validity.Epochs.Seen() == sender.Validity.Epochs.Seen(), readsEpoch)
		return s
	}

	Run(t, func(t *testing.T, w *World) {
		Equal(t, "remembered with its epoch", receive(t, w, false, true).Pending.Remembers(), true)
		Equal(t, "remembered without it, for reloadable values", receive(t, w, true, false).Pending.Remembers(), true)
		Equal(t, "remembered without it, for others", receive(t, w, false, false).Pending.Remembers(), false)
	})
}

func TestNoteReloadable_CountsEachTaggedCacheOnce(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		p := w.Process()
		first, second, untagged := p.Cache("first", Tagged), p.Cache("second", Tagged), p.Cache("untagged")
		Equal(t, "a new cache may have only copies", first.MayHaveOnlyCopies(), true)

		first.NoteReloadable()
		first.NoteReloadable()
		untagged.NoteReloadable()
		Equal(t, "the cache may have only copies", first.MayHaveOnlyCopies(), false)
		Equal(t, "a tagged cache may have only copies", p.Tags.Pending.MayHaveOnlyCopies.Load(), true)
		second.NoteReloadable()
		Equal(t, "one may after all have loaded", p.Tags.Pending.MayHaveOnlyCopies.Load(), false)
	})
}

func TestMaySpareSetValue_NeedsAReplayAndAnUnprovenLoader(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		c := w.Cache()
		may := func(key string) bool { return c.MaySpareSetValue(c.Address(key).Physical) }
		c.LeaveReplay("replayed")
		c.LeavePending("unconfirmed")
		Equal(t, "a replayed key", may("replayed"), true)
		Equal(t, "an unconfirmed key", may("unconfirmed"), false)
		Equal(t, "another key", may("k"), false)
		c.NoteReloadable()
		Equal(t, "a replayed key that can be reloaded", may("replayed"), false)
	})
}

func TestInvalidate_RetrySparesLaterValuesOnlyWithoutALoader(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		unlimited := func(c *Cache) bool {
			c.LeavePending("k")
			return c.Target("k").Cutoff.Covers(store.Unlimited)
		}
		Equal(t, "with a loader, it deletes any value", unlimited(w.Cache()), true)
		Equal(t, "without one, it deletes any value", unlimited(w.Cache(WithoutLoader)), false)
	})
}
