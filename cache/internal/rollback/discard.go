package rollback

import (
	"context"
	"time"

	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/servertime"
)

// A cache that is not known to reload is repaired in two steps. Its loaded entries are discarded first. Its other values
// are invalidated only once its loader has returned a row, because the process that noticed the loss may have had only hits.

// discardLoaded discards the loaded entries, unless another process has done so since this one last reached the old data.
func (c *Cache) discardLoaded(ctx context.Context, loss *Loss) (ok bool) {
	c.engine.Tiers.Validity.Epochs.Fetch(ctx, nil) // reads the record too
	if c.engine.Tiers.Store.DiscardedBefore() > loss.LastAck() {
		return true
	}
	return c.engine.Tiers.DiscardLoaded(ctx)
}

// recentDiscard returns the server's time at the latest discard, or 0 if there is none or its entries have expired.
func (c *Cache) recentDiscard() servertime.Server {
	discard := c.engine.Tiers.Store.DiscardedBefore()
	if discard == 0 {
		return 0
	}
	now := c.repairer.Client.Clock.Reading()
	at := now.Now.Add(-time.Since(discard.Wall())) // the best guess just after a failover
	if now.Known {
		at = now.OnClient(discard)
	}
	if at < c.engine.Tiers.Pending.Horizon() {
		return 0
	}
	return discard
}

// CompleteDiscards calls CompleteDiscard for every cache.
func (r *Repairer) CompleteDiscards() {
	for cache := range r.Caches {
		cache.CompleteDiscard()
	}
}

// CompleteDiscard starts the second step if the cache has turned out to reload.
func (c *Cache) CompleteDiscard() {
	discard := c.recentDiscard()
	if discard == 0 || !c.canReload() {
		return
	}
	previous := c.completedDiscard.Swap(discard)
	if previous != discard {
		c.repairer.Work.Go(func() { c.invalidateUnlessNewerThan(context.WithoutCancel(c.repairer.Lifetime), discard) })
	}
}

// invalidateUnlessNewerThan invalidates the cache, unless some process has done so since a time on the server's clock.
func (c *Cache) invalidateUnlessNewerThan(ctx context.Context, serverTime servertime.Server) {
	epochs := &c.engine.Tiers.Validity.Epochs
	epochs.Fetch(ctx, nil)
	if store.TimeOf(epochs.Seen()) >= serverTime {
		return
	}
	c.engine.Log.Warn("nearside: Redis has gone back to older data, and the values that were set can be loaded again too, so this cache is invalidated")
	_ = c.engine.Invalidator.InvalidateAll(ctx) // it is retried
}
