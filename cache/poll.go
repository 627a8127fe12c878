package cache

import (
	"context"

	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/cache/internal/validity"
)

// poll detects tags and epochs that were deleted, evicted, set back or advanced without a message. Reading them also
// protects them from LRU eviction.
func (c *clientState) poll(ctx context.Context) {
	c.rt.Tags.Poll(ctx)
	var polled []*core
	var keys []string
	var seen []uint64
	for _, cache := range c.watchedCaches() {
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

// maxIdlePolled is the number of caches up to which a client polls them all, however long they are idle.
const maxIdlePolled = 100

// watchedCaches returns the caches whose epochs must be polled. It stops watching those that are not worth it.
func (c *clientState) watchedCaches() (watched []*core) {
	var idle []*core
	for _, cache := range c.members() {
		switch {
		case !cache.Tiers.Validity.Epochs.Watched():
		case cache.countIdlePoll():
			idle = append(idle, cache)
		default:
			watched = append(watched, cache)
		}
	}

	for _, cache := range idle {
		if len(watched) < maxIdlePolled {
			watched = append(watched, cache)
		} else {
			cache.Tiers.Validity.Epochs.Unwatch()
		}
	}
	return watched
}

// idleness counts the polls since a cache was last used. Only the monitor accesses it.
type idleness struct {
	polls int
	hits  uint64 // of the local tier, at the last poll
}

// countIdlePoll reports whether polling a cache since its last use has cost more than reading its local entries again would.
func (c *core) countIdlePoll() (wasteful bool) {
	epochs := &c.Tiers.Validity.Epochs
	used := epochs.TakeUse()
	entries := 0
	if tier := c.Tiers.Local; tier != nil {
		hits := tier.Hits()
		used = used || hits != c.idle.hits
		c.idle.hits = hits
		entries = tier.Len()
	}

	holdsOnlyCopies := c.policy.LocalOnly && entries > 0
	guardsFloor := epochs.HasFloor() // if Redis loses it, other processes accept older values until the poll restores it
	if used || holdsOnlyCopies || guardsFloor {
		c.idle.polls = 0
		return false
	}
	c.idle.polls++
	return c.idle.polls > entries
}
