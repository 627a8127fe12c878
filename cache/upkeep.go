package cache

import (
	"context"
	"time"

	"github.com/go-nearside/nearside/cache/internal/store"
)

// The upkeep is the writes that no call waits for; see store.Redis.SendUpkeep.

// startUpkeep sends them in the background, so that a slow node does not delay the monitor.
func (c *clientState) startUpkeep() {
	queued := len(c.redis.UpkeepLeft())
	sending := len(c.upkeepTurn) > 0
	if queued > 0 && !sending {
		c.retries.Go(func() { c.sendUpkeep(c.lifetime) })
	}
}

func (c *clientState) sendUpkeep(ctx context.Context) {
	select {
	case c.upkeepTurn <- struct{}{}:
	case <-ctx.Done():
		return
	}
	c.redis.SendUpkeep(ctx)
	<-c.upkeepTurn
}

// finishUpkeep makes a last attempt at Close, because the process may have been too short-lived for the monitor.
func (c *clientState) finishUpkeep(deadline time.Time) {
	if c.Local() {
		return
	}
	ctx, cancel := context.WithDeadline(context.Background(), deadline)
	defer cancel()
	c.sendUpkeep(ctx)
}

// finishTokens repeats finishUpkeep for the tokens of the changes that were sent during Close.
func (c *clientState) finishTokens(deadline time.Time) {
	if !c.hasQueuedTokens() {
		return
	}
	c.finishUpkeep(deadline)
	if c.hasQueuedTokens() {
		c.rt.Log.Warn("nearside: closing before a change of an authoritative value is recorded, so its loss in a failover may go unnoticed; " +
			"check that every shard is available, and that the ACL covers the whole namespace")
	}
}

func (c *clientState) hasQueuedTokens() bool {
	return !c.Local() && c.redis.UpkeepLeft()[store.UpkeepToken] > 0
}
