package transport

import (
	"context"
	"time"
)

// tryDirect reports whether a call may bypass the queue and run in the caller's own goroutine: while
// nothing else is under way, nobody came along on the last trip, and Redis answers at once.
// endDirect must follow.
func (q *queue) tryDirect(ctx context.Context, c *call, now time.Duration) bool {
	if q.busy.Load() || q.shortcut == nil || len(c.keys) > 1 && !q.mget.Load() {
		return false
	}
	if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) < directTimeout {
		return false
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.directBusy || len(q.waiting) > 0 || q.idle < len(q.workers) || now < q.directAfter || !q.group.Enter() {
		return false
	}
	q.directBusy = true
	return true
}

// runDirect makes the trip of a call that bypasses the queue.
func (q *queue) runDirect(by *Runner, c *call, began time.Duration) error {
	defer q.endDirect(began)
	err, found := q.trip(by, []*call{c})
	q.breaker.record(q.began.Add(began), c.firstKey(), found)
	return err
}

// endDirect ends what tryDirect began.
func (q *queue) endDirect(began time.Duration) {
	defer q.group.Leave()
	q.mu.Lock()
	defer q.mu.Unlock()
	q.directBusy = false
	if now := q.now(); now-began < min(directTimeout, q.budget) {
		q.cooldown = minCooldown
	} else {
		q.directAfter = now + q.cooldown
		q.cooldown = min(2*q.cooldown, maxCooldown)
	}
}
