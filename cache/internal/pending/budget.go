package pending

import (
	"cmp"
	"slices"

	"github.com/go-nearside/nearside/internal/servertime"
)

// The caches that can reload share one budget for their removals. A cache whose log is too short for a loss is invalidated,
// which costs only loads. Any other would lose values or bring removed ones back, so it keeps Queue.MaxRecent removals.

// RecentBytes is that budget.
const RecentBytes = 16 << 20

// growthPerCheck is how much the logs can grow between two checks of the budget, each of which lists all caches.
const growthPerCheck = RecentBytes / 32

// noteGrowth must be called, without any lock of a queue, when a log has grown.
func (rt *Runtime) noteGrowth(bytes int64) {
	if rt.Reloadable == nil || bytes <= 0 {
		return
	}
	grown := rt.grown.Add(bytes)
	if grown >= growthPerCheck {
		rt.grown.Store(0)
		shortenLogs(rt.Reloadable(), RecentBytes-growthPerCheck, rt.Clock.Now())
	}
}

// shortenLogs cuts the longest logs to equal sizes until all fit into a budget, so that a busy cache does not take the history
// of a quiet one.
func shortenLogs(queues []*Queue, budget int64, now servertime.Client) {
	type sized struct {
		log   *removalLog
		bytes int64
	}
	logs := make([]sized, len(queues))
	for i, q := range queues {
		logs[i] = sized{&q.recent, q.recent.size()}
	}
	slices.SortFunc(logs, func(a, b sized) int { return cmp.Compare(a.bytes, b.bytes) })

	for i, each := range logs {
		share := budget / int64(len(logs)-i)
		if each.bytes > share {
			each.log.shorten(share, now)
		}
		budget -= min(each.bytes, share)
	}
}
