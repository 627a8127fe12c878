package cache

import (
	"context"
	"time"

	"github.com/go-nearside/nearside/cache/internal/pending"
	"github.com/go-nearside/nearside/internal/retry"
	"github.com/go-nearside/nearside/invalidation"
)

// The bus detects a new standalone or Sentinel server, and a promotion in a cluster. It talks to only one node,
// so the restarts of the others are detected here.

// onGap handles the possible loss of bus messages.
func (c *Client) onGap(cause string) {
	if cause == invalidation.CauseNewServer {
		c.onFailover((*pending.Queue).Replay)
	} else {
		c.markUnverified()
	}
}

// discoveryPoll is how often watchRestarts checks whether the masters are known yet.
const discoveryPoll = 20 * time.Millisecond

// watchRestarts identifies the masters of a cluster periodically, until the client closes.
func (c *Client) watchRestarts() {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	c.ticking.Go(func() {
		<-c.rt.Closing
		cancel()
	})
	for !c.restarts.Ready() {
		if !retry.Sleep(c.rt.Closing, discoveryPoll) {
			return
		}
	}
	for {
		restarted := c.restarts.Check(ctx)
		if restarted {
			c.onFailover((*pending.Queue).Replay)
		}
		if !retry.Sleep(c.rt.Closing, monitorInterval) {
			return
		}
	}
}

// watchNodes handles the cluster nodes that work again after errors. It has its own goroutine because that is
// detected under locks, and must not wait for a poll. The cause is usually the network, so the writes of other
// processes are left to watchRestarts.
func (c *Client) watchNodes() {
	for {
		select {
		case <-c.redis.Read.Replaced():
			if c.restarts.Anonymous() {
				c.onFailover((*pending.Queue).Replay)
			} else {
				c.onFailover((*pending.Queue).ReplayOwn)
			}
		case <-c.rt.Closing:
			return
		}
	}
}

// onFailover recovers from a server that may lack confirmed writes and may have a different clock.
func (c *Client) onFailover(replay func(*pending.Queue)) {
	c.rt.Clock.Doubt()
	for _, queue := range c.queues() {
		replay(queue)
	}
	c.markUnverified() // last, to cover entries read from the new server until now
}
