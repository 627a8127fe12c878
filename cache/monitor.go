package cache

import (
	"context"
	"time"

	"github.com/go-nearside/nearside/cache/internal/keys"
	"github.com/go-nearside/nearside/cache/internal/pending"
	"github.com/go-nearside/nearside/cache/internal/validity"
	"github.com/go-nearside/nearside/internal/retry"
	"github.com/go-nearside/nearside/invalidation"
)

const monitorInterval = time.Second

// monitor logs outages and polls for invalidations that arrive without a message, until the client
// closes. Without a bus, reads refresh the epochs and tags themselves.
func (c *Client) monitor() {
	var health redisHealth
	health.down.Grace, health.full.Grace = monitorInterval/2, monitorInterval/2 // two consecutive ticks
	ticks, ticksPerPoll := 0, max(2, int(4*c.config.Heartbeat/monitorInterval))
	for range retry.Every(c.closing, monitorInterval) {
		c.logOutages(&health)
		c.probeIfDown()
		if ticks++; ticks%ticksPerPoll == 0 && c.bus != nil {
			c.poll(context.Background())
		}
	}
}

// probeIfDown lets an open circuit breaker close while the process is idle. A breaker probes Redis only when it
// rejects a call, so the first read after an outage would otherwise fall back however late it came.
func (c *Client) probeIfDown() {
	if c.read.OpenBreakers() > 0 {
		_, _ = c.read.Get(context.Background(), keys.NewLayout(c.config.Namespace, keys.CanaryName).EpochKey) // only the probe matters
	}
}

func (c *Client) poll(ctx context.Context) {
	c.tags.Poll(ctx)
	var epochs []*validity.Epochs
	for _, cache := range c.members() {
		epochs = append(epochs, cache.epochs())
	}
	validity.PollEpochs(ctx, c.link, epochs)
}

// watchNodes handles the failovers of cluster nodes, which the bus does not see. It has its own
// goroutine because they are detected under locks, and must not wait for a poll.
func (c *Client) watchNodes() {
	for {
		select {
		case <-c.read.Replaced():
			c.onFailover()
		case <-c.closing:
			return
		}
	}
}

// onGap handles the possible loss of bus messages.
func (c *Client) onGap(cause string) {
	if cause == invalidation.CauseNewServer {
		c.onFailover()
	} else {
		c.markUnverified()
	}
}

// onFailover recovers from a server that may lack confirmed writes and may have a different clock.
func (c *Client) onFailover() {
	c.clock.Doubt()
	c.work.Go(c.read.Renew)
	for _, queue := range c.queues() {
		queue.Replay()
	}
	c.markUnverified() // last, to cover entries read from the new server until now
}

// markUnverified makes all caches read their local entries from Redis again.
func (c *Client) markUnverified() {
	c.tags.MarkGap()
	for _, cache := range c.members() {
		cache.epochs().MarkUnverified()
	}
}

// queues returns the invalidation queues of the tags and of every cache.
func (c *Client) queues() []*pending.Queue {
	queues := []*pending.Queue{c.tags.Pending}
	for _, cache := range c.members() {
		queues = append(queues, cache.queue())
	}
	return queues
}
