package cache

import (
	"context"
	"time"

	"github.com/go-nearside/nearside/cache/internal/pending"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/cache/internal/validity"
	"github.com/go-nearside/nearside/internal/retry"
)

const (
	monitorInterval = time.Second
	ticksPerExpiry  = 20 // of the removals that are remembered for a replay
)

// monitor logs outages and polls for invalidations that arrive without a message, until the client
// closes. Without a bus, reads refresh the epochs and tags themselves.
func (c *Client) monitor() {
	var health redisHealth
	const twoTicks = monitorInterval / 2 // a problem must last for two consecutive ones
	health.down.Grace = twoTicks
	health.full.Grace = twoTicks
	ticks := 0
	ticksPerPoll := max(2, int(4*c.config.Heartbeat/monitorInterval))
	for range retry.Every(c.rt.Closing, monitorInterval) {
		c.logOutages(&health)
		c.endTrouble()
		ticks++
		if ticks%ticksPerPoll == 0 && c.bus != nil {
			c.poll(context.Background())
		}
		if ticks%ticksPerExpiry == 0 {
			for _, queue := range c.queues() {
				queue.ExpireRecent()
			}
		}
	}
}

// poll detects tags and epochs that were deleted, evicted, set back or advanced without a message. Reading them also
// protects them from LRU eviction.
func (c *Client) poll(ctx context.Context) {
	c.rt.Tags.Poll(ctx)
	var polled []*core
	var keys []string
	var seen []uint64
	for _, cache := range c.members() {
		if epoch := cache.Tiers.Validity.Epochs.Seen(); epoch != 0 {
			polled = append(polled, cache)
			keys = append(keys, cache.Keys.EpochKey)
			seen = append(seen, epoch)
		}
	}
	answered := make([]bool, len(polled))
	c.redis.StoredEpochs(ctx, keys, func(i int, epoch uint64) {
		answered[i] = true
		polled[i].Tiers.Validity.Epochs.Reconcile(ctx, epoch, seen[i])
	})
	if !c.redis.Topology.Clustered {
		return
	}
	// The other nodes keep serving entries while the node of an epoch is unreachable, so its copies are read instead.
	var copies []string
	var owners []*validity.Epochs
	for i, cache := range polled {
		if !answered[i] {
			for _, key := range store.EpochCopyKeys(cache.Keys.Layout) {
				copies = append(copies, key)
				owners = append(owners, &cache.Tiers.Validity.Epochs)
			}
		}
	}
	c.redis.StoredEpochs(ctx, copies, func(i int, epoch uint64) { owners[i].Observe(epoch) })
}

// maxStartupWait limits how long the first calls wait for the bus to subscribe.
const maxStartupWait = time.Second

// watchStartup ends that wait once the bus is live or has failed, or after two read timeouts.
func (c *Client) watchStartup() {
	defer close(c.rt.Started)
	defer c.rt.Starting.Store(false)
	deadline := time.Now().Add(min(2*c.config.ReadBudget, maxStartupWait))
	for time.Now().Before(deadline) {
		settled := c.bus.Live() || c.bus.Health().Problem != nil
		if settled || !retry.Sleep(c.rt.Closing, time.Millisecond) {
			return
		}
	}
}

// markUnverified makes all caches read their local entries from Redis again.
func (c *Client) markUnverified() {
	c.rt.Tags.MarkGap()
	for _, cache := range c.members() {
		cache.Tiers.Validity.Epochs.MarkUnverified()
	}
}

// queues returns the invalidation queues of the tags and of every cache.
func (c *Client) queues() []*pending.Queue {
	queues := []*pending.Queue{c.rt.Tags.Pending}
	for _, cache := range c.members() {
		queues = append(queues, cache.Tiers.Pending)
	}
	return queues
}
