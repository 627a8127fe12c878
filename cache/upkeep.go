package cache

import (
	"context"
	"time"
)

// The upkeep is the writes that no call waits for; see store.Redis.SendUpkeep.

// startUpkeep sends them in the background, so that a slow node does not delay the monitor.
func (c *clientState) startUpkeep() {
	queued, _ := c.redis.UpkeepLeft()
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

// finishUpkeep makes a last attempt at Close, because the process may have been too short-lived for the monitor. It returns
// the number of discards that are not recorded.
func (c *clientState) finishUpkeep(deadline time.Time) (lost int) {
	if c.Local() {
		return 0
	}
	ctx, cancel := context.WithDeadline(context.Background(), deadline)
	defer cancel()
	c.sendUpkeep(ctx)
	_, lost = c.redis.UpkeepLeft()
	return lost
}
