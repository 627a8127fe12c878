package cache

import (
	"context"
	"time"
)

// The upkeep is the writes that no call waits for; see store.Redis.SendUpkeep.

// startUpkeep sends them in the background, so that a slow node does not delay the monitor.
func (c *clientState) startUpkeep() {
	sending := len(c.upkeepTurn) > 0
	if !sending && c.redis.UpkeepLeft() > 0 {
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
	ctx, cancel := context.WithDeadline(context.Background(), deadline)
	defer cancel()
	c.sendUpkeep(ctx)
	if left := c.redis.UpkeepLeft(); left > 0 {
		c.rt.Log.Info("nearside: closing without some background writes, which remove the TTL of an epoch or record a repair", "left", left)
	}
}
