package tiers_test

import (
	"testing"

	"github.com/go-nearside/nearside/cache/internal/engine/tiers"
	. "github.com/go-nearside/nearside/cache/internal/enginetest"
	"github.com/go-nearside/nearside/cache/internal/store"
)

func TestMayRead_RespectsPendingDeletes(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		c := w.Cache()
		c.LeavePending("unconfirmed")
		c.LeaveReplay("replayed")

		type allowed struct{ read, probe bool }
		mayRead := func(item *tiers.Item) allowed {
			return allowed{item.MayRead(tiers.ReadOptions{}), item.MayRead(tiers.ReadOptions{Probe: true})}
		}
		Equal(t, "an ordinary key", mayRead(c.Item("k")), allowed{true, true})
		Equal(t, "an unconfirmed delete", mayRead(c.Item("unconfirmed")), allowed{})
		Equal(t, "a replayed delete", mayRead(c.Item("replayed")), allowed{probe: true})
		Equal(t, "a lease that the read holds", mayRead(c.Lease(store.LeaseToRead, "k")), allowed{})
	})
}

func TestBegin_LaterInvalidationsSupersedeTheItem(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		c := w.Cache()
		before := c.Item("k")
		c.Invalidate("k")
		after := c.Item("k")
		Equal(t, "an earlier item is superseded", c.Superseded(before), true)
		Equal(t, "a later item is superseded", c.Superseded(after), false)
		Equal(t, "its epoch", after.Epoch, c.Validity.Epochs.Seen())

		Is(t, c.Invalidator.InvalidateAll(t.Context()), nil)
		Equal(t, "it is superseded by InvalidateAll", c.Superseded(after), true)
	})
}

func TestNewBatch_LatestSeesWhatOtherProcessesInvalidated(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		c, other := w.Cache(Tagged), w.Cache(Tagged)
		row := c.Copy("k", "v|red")
		read := func(options tiers.ReadOptions) *tiers.Item {
			item := c.Item("k")
			batch := c.NewBatch(t.Context(), []*tiers.Item{item}, options)
			c.Store.Read(t.Context(), batch.Requests, batch.Options)
			return item
		}
		Is(t, other.Process.InvalidateTag("red"), nil)
		Is(t, other.Invalidator.InvalidateAll(t.Context()), nil)

		Equal(t, "the state with the cached epoch", read(tiers.ReadOptions{}).State, store.StateFound)
		Equal(t, "the tags are valid", row.Tags.Valid(), true)

		latest := read(tiers.ReadOptions{Latest: true})
		Equal(t, "the state with the latest epoch", latest.State, store.StateMiss)
		Equal(t, "the tags are valid", row.Tags.Valid(), false)
		Equal(t, "the read that found the epoch is superseded", c.Superseded(latest), false)
	})
}

func TestReadEpoch_KeepsAnEarlierInvalidation(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		c := w.Cache()
		c.Validity.Epochs.SetUnverified()
		item := c.Item("k")
		c.Validity.Epochs.Invalidate()

		w.Down()
		Equal(t, "the result without Redis", c.ReadEpoch(t.Context(), []*tiers.Item{item}), false)
		Equal(t, "the epoch without Redis", item.Epoch, 0)
		w.Up()
		Equal(t, "the result", c.ReadEpoch(t.Context(), []*tiers.Item{item}), true)
		Equal(t, "the epoch", item.Epoch, c.Validity.Epochs.Seen())
		Equal(t, "the item is superseded", c.Superseded(item), true)
	})
}

func TestReadOrLease_LeasesAnInvalidatedKeyOnce(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		c := w.Cache()
		read := func() store.State {
			c.Lose("k")
			item := c.Item("k")
			c.ReadOrLease(t.Context(), item)
			return item.State
		}
		Equal(t, "the first read", read(), store.StateMiss)
		c.Invalidate("k")
		Equal(t, "the read after an invalidation", read(), store.StateGranted)
		Equal(t, "the next read", read(), store.StateMiss)
	})
}
