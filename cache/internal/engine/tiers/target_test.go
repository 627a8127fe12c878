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
		mayRead := func(target *tiers.Target) allowed {
			return allowed{target.MayRead(tiers.ReadOptions{}), target.MayRead(tiers.ReadOptions{Probe: true})}
		}
		Equal(t, "an ordinary key", mayRead(c.Target("k")), allowed{true, true})
		Equal(t, "an unconfirmed delete", mayRead(c.Target("unconfirmed")), allowed{})
		Equal(t, "a replayed delete", mayRead(c.Target("replayed")), allowed{probe: true})
		Equal(t, "a lease that the read holds", mayRead(c.Lease(store.LeaseToRead, "k")), allowed{})
	})
}

func TestBegin_LaterInvalidationsSupersedeTheTarget(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		c := w.Cache()
		before := c.Target("k")
		c.Invalidate("k")
		after := c.Target("k")
		Equal(t, "an earlier target is superseded", c.Superseded(before), true)
		Equal(t, "a later target is superseded", c.Superseded(after), false)
		Equal(t, "its epoch", after.Epoch, c.Validity.Epochs.Seen())

		Is(t, c.Invalidator.InvalidateAll(t.Context()), nil)
		Equal(t, "it is superseded by InvalidateAll", c.Superseded(after), true)
	})
}

func TestNewBatch_LatestSeesWhatOtherProcessesInvalidated(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		c, other := w.Cache(Tagged), w.Cache(Tagged)
		row := c.Copy("k", "v|red")
		read := func(options tiers.ReadOptions) *tiers.Target {
			target := c.Target("k")
			batch := c.NewBatch(t.Context(), []*tiers.Target{target}, options)
			c.Store.Read(t.Context(), batch.Requests, batch.Options)
			return target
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
		c.Validity.Epochs.MarkUnverified()
		target := c.Target("k")
		c.Validity.Epochs.Invalidate()

		w.Down()
		Equal(t, "the result without Redis", c.ReadEpoch(t.Context(), []*tiers.Target{target}), false)
		Equal(t, "the epoch without Redis", target.Epoch, 0)
		w.Up()
		Equal(t, "the result", c.ReadEpoch(t.Context(), []*tiers.Target{target}), true)
		Equal(t, "the epoch", target.Epoch, c.Validity.Epochs.Seen())
		Equal(t, "the target is superseded", c.Superseded(target), true)
	})
}

func TestReadOrLease_LeasesAnInvalidatedKeyOnce(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		c := w.Cache()
		read := func() store.State {
			c.Lose("k")
			target := c.Target("k")
			c.ReadOrLease(t.Context(), target)
			return target.State
		}
		Equal(t, "the first read", read(), store.StateMiss)
		c.Invalidate("k")
		Equal(t, "the read after an invalidation", read(), store.StateGranted)
		Equal(t, "the next read", read(), store.StateMiss)
	})
}
