package cache

import (
	"context"
	"time"

	"github.com/go-nearside/nearside/internal/retry"
)

// Values that are read before the bus has subscribed cannot stay in the local tier, because their
// invalidations may have been missed. So that a warm-up right after Open is not wasted, the first calls wait
// briefly for the subscription.

const maxStartupWait = time.Second

// watchStartup closes c.subscribed once the bus is live or has failed, or after two read budgets.
func (c *Client) watchStartup() {
	defer close(c.subscribed)
	defer c.starting.Store(false)
	deadline := time.Now().Add(min(2*c.config.ReadBudget, maxStartupWait))
	for !c.bus.Live() && c.bus.Health().Problem == nil && time.Now().Before(deadline) && retry.Sleep(c.closing, time.Millisecond) {
	}
}

// awaitStartup waits for watchStartup. It must precede the snapshot of a read or write.
func (c *Client) awaitStartup(ctx context.Context) {
	if c.starting.Load() && !c.bus.Live() {
		select {
		case <-c.subscribed:
		case <-ctx.Done():
		}
	}
}
