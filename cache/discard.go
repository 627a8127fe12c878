package cache

import (
	"context"
	"time"

	"github.com/go-nearside/nearside/cache/internal/rollback"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/servertime"
)

// A cache that is not known to reload is repaired in two steps. Its loaded entries are discarded first. Its other values
// are invalidated only once its loader has returned a row, because the process that noticed the loss may have had only hits.

// discardLoaded discards the loaded entries, unless another process has done so since this one last reached the old data.
func (c *core) discardLoaded(ctx context.Context, loss *rollback.Loss) (ok bool) {
	c.Tiers.Validity.Epochs.Fetch(ctx, nil) // reads the record too
	if c.Tiers.Store.DiscardedBefore() > loss.LastAck() {
		return true
	}
	return c.Tiers.DiscardLoaded(ctx)
}

// recentDiscard returns the server's time at the latest discard, or 0 if there is none or its entries have expired.
func (c *core) recentDiscard() servertime.Server {
	discard := c.Tiers.Store.DiscardedBefore()
	if discard == 0 {
		return 0
	}
	now := c.client.rt.Clock.Reading()
	at := now.Now.Add(-time.Since(discard.Wall())) // the best guess just after a failover
	if now.Known {
		at = now.OnClient(discard)
	}
	if at < c.Tiers.Pending.Horizon() {
		return 0
	}
	return discard
}

func (c *clientState) completeDiscards() {
	for _, cache := range c.members() {
		cache.completeDiscard()
	}
}

// completeDiscard starts the second step if the cache has turned out to reload.
func (c *core) completeDiscard() {
	discard := c.recentDiscard()
	if discard == 0 || !c.canReload() {
		return
	}
	previous := c.completedDiscard.Swap(discard)
	if previous != discard {
		c.client.repairs.Go(func() { c.invalidateUnlessNewerThan(context.WithoutCancel(c.client.lifetime), discard) })
	}
}

// invalidateUnlessNewerThan invalidates the cache, unless some process has done so since a time on the server's clock.
func (c *core) invalidateUnlessNewerThan(ctx context.Context, serverTime servertime.Server) {
	epochs := &c.Tiers.Validity.Epochs
	epochs.Fetch(ctx, nil)
	if store.TimeOf(epochs.Seen()) >= serverTime {
		return
	}
	c.Log.Warn("nearside: Redis has gone back to older data, and the values that were set can be loaded again too, so this cache is invalidated")
	_ = c.Invalidator.InvalidateAll(ctx) // it is retried
}
