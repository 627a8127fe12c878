package cache

import (
	"context"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/go-nearside/nearside/cache/internal/rollback"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/retry"
	"github.com/go-nearside/nearside/internal/transport"
)

// When Redis has lost changes, each process replays the removals that it knows of. If none knows them all, the caches
// that can do without their values are invalidated. The others lose only their loaded entries; see discard.go.

// repairGrace is how long a process leaves the repair to one that may know more, and has yet to reconnect.
const repairGrace = 3 * time.Second

// concurrentRepairs is the number of caches that are given up at a time. Each takes a few round trips.
const concurrentRepairs = 8

// repair recovers from a primary that may lack confirmed changes and may have a different clock. It does not block.
func (c *clientState) repair(loss rollback.Loss) {
	c.rt.Clock.Doubt()
	tagsOverflowed := c.rt.Tags.Pending.Replay(loss.From)

	var replayed, incomplete []*core
	for _, cache := range c.sorted() {
		cache.Tiers.Store.RepeatUpkeep(cache.recentDiscard() != 0)
		overflowed := cache.Tiers.Pending.Replay(loss.From)
		overflowed = overflowed || tagsOverflowed && cache.Kind.Tagged
		wentBack := loss.Evidence == rollback.WentBack
		switch {
		case wentBack && !overflowed && cache.heardAll(&loss):
			replayed = append(replayed, cache)
		case wentBack:
			incomplete = append(incomplete, cache)
		case overflowed:
			c.repairs.Go(func() { cache.giveUpOldest(context.WithoutCancel(c.lifetime)) })
		}
		if cache.Kind.Authoritative && loss.Evidence != rollback.Suspected {
			cache.reportLoss(&loss)
		}
	}
	c.markUnverified() // last, to cover entries read from the new server until now

	if replayed != nil {
		c.repairs.Go(func() { c.recordReplays(&loss, replayed) })
	}
	if incomplete != nil {
		c.repairs.Go(func() { c.giveUpReplays(&loss, incomplete) })
	}
}

// heardAll reports whether the cache has received the messages of all lost removals whose entries have not expired.
func (c *core) heardAll(loss *rollback.Loss) bool {
	return max(c.heardSince, loss.HeardSince) <= max(loss.From, c.Tiers.Pending.Horizon())
}

// recordReplays tells the other processes when a cache is replayed completely, so that they do not invalidate it.
func (c *clientState) recordReplays(loss *rollback.Loss, caches []*core) {
	for {
		var unfinished []*core
		for _, cache := range caches {
			if cache.replaying() {
				unfinished = append(unfinished, cache)
			} else {
				loss.Record(c.lifetime, rollback.Replayed, cache.Name)
			}
		}
		caches = unfinished
		if caches == nil || !retry.Sleep(c.rt.Closing, minPause) {
			return
		}
	}
}

func (c *core) replaying() bool {
	return c.Tiers.Pending.Replaying() || c.Kind.Tagged && c.client.rt.Tags.Pending.Replaying()
}

// giveUpReplays handles the caches of which this process does not know every removal, unless another one repairs them.
// Close cuts the grace short and waits for the rest, because no other process may have noticed the loss.
func (c *clientState) giveUpReplays(loss *rollback.Loss, caches []*core) {
	retry.Sleep(c.rt.Closing, repairGrace)
	ctx := context.WithoutCancel(c.lifetime)
	var all errgroup.Group
	all.SetLimit(concurrentRepairs)
	for _, cache := range caches {
		all.Go(func() error {
			if !c.repairedElsewhere(ctx, loss, cache.Name) {
				cache.giveUpReplay(ctx, loss)
			}
			return nil
		})
	}
	_ = all.Wait()
	c.sendUpkeep(c.lifetime) // the discards
}

// repairedElsewhere reports whether another process has recorded a repair. It waits until Redis replies, because no old
// value can be read before that either.
func (c *clientState) repairedElsewhere(ctx context.Context, loss *rollback.Loss, cache string) bool {
	for _, repair := range []rollback.Repair{rollback.Replayed, rollback.Invalidated} {
		recorded, err := loss.Recorded(ctx, repair, cache)
		for err != nil && transport.Unknown(err) && retry.Sleep(c.rt.Closing, minPause) {
			recorded, err = loss.Recorded(ctx, repair, cache)
		}
		if recorded {
			return true
		}
	}
	return false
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
	}
}

const lossRemedy = "enable the append-only file, and check the replication lag"

// reportLoss logs that an authoritative cache has lost values, and keeps that for Check.
func (c *core) reportLoss(loss *rollback.Loss) {
	c.lastLoss.Store(loss)
	c.Log.Error("nearside: " + c.lossFinding(loss).String())
}

// lossFindings returns the last loss of an authoritative cache, until its values would have expired.
func (c *core) lossFindings() []Finding {
	loss := c.lastLoss.Load()
	if loss == nil || time.Since(loss.End) > c.policy.TTL {
		return nil
	}
	return []Finding{c.lossFinding(loss)}
}

func (c *core) lossFinding(loss *rollback.Loss) Finding {
	format := func(t time.Time) string { return t.UTC().Format("2006-01-02T15:04:05.000Z") }
	interval := "before " + format(loss.End)
	if !loss.Start.IsZero() {
		interval = fmt.Sprintf("between %s and %s", format(loss.Start), format(loss.End))
	}

	what := "is authoritative, and a Redis primary has lost the changes that were made " + interval
	if loss.Evidence == rollback.Emptied {
		what = "is authoritative, and a Redis primary has lost or evicted the keys that were stored " + interval
	}
	why := "values that were stored then may be missing"
	switch {
	case c.Kind.Denies:
		why += ", so what they denied is allowed"
	case loss.Evidence == rollback.WentBack:
		why += ", and removed ones may have come back"
	}
	return c.warning(what, why, "store them again if they matter; "+lossRemedy)
}
