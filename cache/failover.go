package cache

import (
	"context"
	"math"

	"github.com/go-nearside/nearside/cache/internal/rollback"
	"github.com/go-nearside/nearside/internal/retry"
	"github.com/go-nearside/nearside/internal/servertime"
)

// When Redis has lost changes, each process replays the removals that it knows of. One that knows them all tells the
// others. If none does, the caches are given up; see give_up.go.

// repair recovers from a primary that may lack confirmed changes and may have a different clock. It does not wait for Redis.
func (c *clientState) repair(loss *rollback.Loss) {
	c.rt.Clock.Forget()
	c.startRepairs(loss)
	c.reportLoss(loss, c.sorted()) // last, so that a logger that blocks delays no repair in any process
}

// startRepairs starts the replays, and the wait for those of other processes. It must call no code of the application,
// because its claim lasts until it returns.
func (c *clientState) startRepairs(loss *rollback.Loss) {
	if loss.Dated() {
		prepared := make(chan struct{})
		defer close(prepared)
		c.repairs.Go(func() { c.claimUntil(prepared, loss) })
	}
	tagsOverflowed := c.rt.Tags.Pending.Replay(loss.From)

	caches := c.sorted()
	var replayed, incomplete []*core
	for _, cache := range caches {
		cache.Tiers.Store.RepeatUpkeep(cache.recentDiscard() != 0)
		overflowed := cache.Tiers.Pending.Replay(loss.From)
		overflowed = overflowed || tagsOverflowed && cache.Kind.Tagged
		switch {
		case loss.Dated() && cache.knowsLostRemovals(loss):
			replayed = append(replayed, cache)
		case loss.Evidence == rollback.WentBack:
			incomplete = append(incomplete, cache)
		case overflowed:
			c.repairs.Go(func() { cache.giveUpOldest(context.WithoutCancel(c.lifetime)) })
		}
	}
	c.markUnverified() // last, to cover entries read from the new server until now

	if replayed != nil {
		lastHeard := lastLostToken(loss, caches)
		c.repairs.Go(func() { c.recordReplays(loss, replayed, lastHeard) })
	}
	if incomplete != nil {
		c.repairs.Go(func() { c.giveUpReplays(loss, incomplete) })
	}
}

// claimUntil makes the other processes wait while this one prepares its replays, which can take seconds on a busy machine.
func (c *clientState) claimUntil(prepared <-chan struct{}, loss *rollback.Loss) {
	for retry.Sleep(prepared, rollback.Grace/claimChecks) {
		loss.Claim(c.lifetime)
	}
}

// knowsLostRemovals reports whether the cache can replay all lost removals whose entries have not expired.
func (c *core) knowsLostRemovals(loss *rollback.Loss) bool {
	horizon := c.Tiers.Pending.Horizon()
	remembersSinceMark := max(c.subscribed, c.Tiers.Pending.RemembersSince()) <= max(loss.LastMark(), horizon)
	switch {
	case !remembersSinceMark: // no token tells of the changes after it
		return false
	case c.knownSince(loss) <= max(loss.From, horizon):
		return true
	case c.Kind.Grants:
		return c.certainlyKnownSince(loss) <= loss.RemovalsFrom
	case c.Kind.Authoritative:
		return c.certainlyKnownSince(loss) <= loss.ChangesFrom
	}
	return c.certainlyKnownSince(loss) <= loss.InvalidationsFrom
}

// knownSince returns the time from which the cache has received and remembers every removal.
func (c *core) knownSince(loss *rollback.Loss) servertime.Client {
	since := max(c.heardSince, loss.HeardSince, c.Tiers.Pending.RemembersSince())
	if c.Kind.Tagged {
		since = max(since, c.client.rt.Tags.Pending.RemembersSince())
	}
	return since
}

// certainlyKnownSince is knownSince without the allowance for the startup. A logout between the first mark and the
// subscription would otherwise count as known for as long as the snapshot is from before the process.
func (c *core) certainlyKnownSince(loss *rollback.Loss) servertime.Client {
	return max(c.knownSince(loss), c.subscribed, c.client.firstSubscribed())
}

// recordReplays tells the other processes when a cache is replayed completely, so that they do not invalidate it. Until
// then it makes them wait, but only while the replay makes progress.
func (c *clientState) recordReplays(loss *rollback.Loss, caches []*core, lastHeard servertime.Server) {
	for fewestLeft := math.MaxInt; ; {
		var finished, unfinished []*core
		left := c.rt.Tags.Pending.Len()
		for _, cache := range caches {
			if cache.replaying() {
				unfinished = append(unfinished, cache)
				left += 1 + cache.Tiers.Pending.Len()
			} else {
				finished = append(finished, cache)
			}
		}

		progressed := left < fewestLeft
		if unfinished != nil && progressed {
			loss.Claim(c.lifetime)
		}
		if finished != nil {
			c.recordReplayed(loss, finished, lastHeard)
		}

		caches = unfinished
		fewestLeft = min(fewestLeft, left)
		if caches == nil || !retry.Sleep(c.rt.Closing, minPause) {
			return
		}
	}
}

func (c *clientState) recordReplayed(loss *rollback.Loss, caches []*core, lastHeard servertime.Server) {
	var all, authoritative, others []string
	for _, cache := range caches {
		all = append(all, cache.Name)
		if cache.Kind.Authoritative {
			authoritative = append(authoritative, cache.Name)
		} else {
			others = append(others, cache.Name)
		}
	}
	loss.RecordExactReplay(c.lifetime, lastHeard, authoritative...)
	loss.Record(c.lifetime, rollback.Replayed, others...)
	c.repairs.Go(func() { loss.RecordForOlderRelease(c.lifetime, rollback.Replayed, all...) })
}

// lastLostToken returns the latest lost change of an authoritative value that the process has heard of since its last mark, or 0.
func lastLostToken(loss *rollback.Loss, caches []*core) (last servertime.Server) {
	for _, cache := range caches {
		for _, token := range cache.lostSinceMark(loss) {
			last = max(last, token)
		}
	}
	return last
}

func (c *core) replaying() bool {
	return c.Tiers.Pending.Replaying() || c.Kind.Tagged && c.client.rt.Tags.Pending.Replaying()
}
