package cache

import (
	"context"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/go-nearside/nearside/cache/internal/pending"
	"github.com/go-nearside/nearside/cache/internal/rollback"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/retry"
	"github.com/go-nearside/nearside/internal/transport"
)

// If no process can replay a loss, the caches that can do without their values are invalidated. The others lose only their
// loaded entries; see discard.go.

const (
	// concurrentRepairs is the number of caches that are given up at a time. Each takes a few round trips.
	concurrentRepairs = 8
	// cachesPerCheck is the number of caches whose records are read at a time. Other processes keep adding to those.
	cachesPerCheck = 64
	// claimChecks is how often the claim is read during one grace.
	claimChecks = 6
)

// giveUpReplays handles the caches of which this process does not know every removal, unless another one repairs them.
// Close cuts the grace short and waits for the rest, because no other process may have noticed the loss.
func (c *clientState) giveUpReplays(loss *rollback.Loss, caches []*core) {
	c.awaitOtherReplays(loss)
	ctx := context.WithoutCancel(c.lifetime)
	var all errgroup.Group
	all.SetLimit(concurrentRepairs)
	for some := range slices.Chunk(caches, cachesPerCheck) {
		for _, cache := range c.unrepaired(ctx, loss, some) {
			all.Go(func() error {
				cache.giveUpReplay(ctx, loss)
				return nil
			})
		}
	}
	_ = all.Wait()
	c.sendUpkeep(c.lifetime) // the discards
}

// awaitOtherReplays returns once the grace has passed without a new claim, or the client closes.
func (c *clientState) awaitOtherReplays(loss *rollback.Loss) {
	latest := ""
	for end := time.Now().Add(rollback.Grace); time.Now().Before(end); {
		if !retry.Sleep(c.rt.Closing, min(time.Until(end), rollback.Grace/claimChecks)) {
			return
		}
		claim, ok := loss.LatestClaim(c.lifetime)
		if ok && claim != latest {
			latest = claim
			end = time.Now().Add(rollback.Grace)
		}
	}
}

// unrepaired returns the caches that no other process has repaired. It waits until Redis replies, because no old value can
// be read before that either.
func (c *clientState) unrepaired(ctx context.Context, loss *rollback.Loss, caches []*core) (rest []*core) {
	needs := make([]rollback.Need, len(caches))
	for i, cache := range caches {
		needs[i] = rollback.Need{Cache: cache.Name, KnownSince: cache.certainlyKnownSince(loss), Authoritative: cache.Kind.Authoritative}
	}
	repaired, err := loss.Repaired(ctx, needs)
	for err != nil && transport.Unknown(err) && retry.Sleep(c.rt.Closing, minPause) {
		repaired, err = loss.Repaired(ctx, needs)
	}

	for i, cache := range caches {
		needless := loss.Withdrawn() || err == nil && repaired[i]
		if !needless {
			rest = append(rest, cache)
		}
	}
	return rest
}

// canReload reports whether invalidating the whole cache is known to cost only loads: a feed or an index fills it, it cannot
// be set, or its loader has returned a row. Until then, that may be a stub in a cache of values that exist nowhere else.
func (c *core) canReload() bool {
	hasSource := c.hasSource.Load() || !c.Kind.StoresWrites || c.LoadsRows()
	return hasSource && !c.Kind.Authoritative
}

// giveUpOldest handles a replay that is incomplete, although nothing shows that Redis has lost a change. Only values that
// can be reloaded are given up for that.
func (c *core) giveUpOldest(ctx context.Context) {
	const problem = "nearside: there were too many changes just before a possible failover, so "
	if !c.canReload() {
		c.Log.Warn(problem + "the oldest are not replayed")
		return
	}
	c.Log.Warn(problem + "this cache is invalidated")
	_ = c.Invalidator.InvalidateAll(ctx) // it is retried
}

// giveUpReplay invalidates the cache if it can do without its values, and otherwise discards the loaded ones.
func (c *core) giveUpReplay(ctx context.Context, loss *rollback.Loss) {
	const problem = "nearside: Redis has gone back to older data, and no process knows all the changes since then, so "
	switch {
	case c.Kind.Grants:
		c.Log.Error(problem + "this cache is emptied, because its values grant access; " + lossRemedy)
	case c.Kind.Authoritative:
		c.Log.Error(problem + "removed values may be back; " + lossRemedy)
		return
	case c.canReload():
		c.Log.Warn(problem + "this cache is invalidated; " + lossRemedy)
	default:
		discarded := c.discardLoaded(ctx, loss)
		if !discarded {
			c.client.failedRepairs.Add(1)
			c.Log.Error(problem + "old entries may be back, because the client has closed before it could discard them; " + lossRemedy)
			return
		}
		c.Log.Warn(problem + "loaded entries are discarded; values that were set are kept, and removed values may be back; " + lossRemedy)
		return
	}

	err := c.Invalidator.InvalidateAll(ctx) // it is retried, but only while this process lives
	if store.Applied(err) {
		loss.Record(ctx, rollback.Invalidated, c.Name)
		loss.RecordForOlderRelease(ctx, rollback.Invalidated, c.Name)
	}
}

// reloadableQueues returns the invalidation queues of the caches that can reload.
func (c *clientState) reloadableQueues() (queues []*pending.Queue) {
	for _, cache := range c.members() {
		if cache.canReload() {
			queues = append(queues, cache.Tiers.Pending)
		}
	}
	return queues
}
