package transport

import (
	"context"
	"time"
)

const (
	// directTimeout is the longest that a direct call can block a caller whose context is done.
	directTimeout = 10 * time.Millisecond
	// A slow direct call suspends further ones for a time that doubles within these limits.
	minCooldown = 100 * time.Millisecond
	maxCooldown = time.Minute
)

type directState struct {
	running  bool
	resumeAt time.Duration // on the queue's clock
	cooldown time.Duration // the latest; 0 after a fast call
}

// beginDirect reports whether a call may bypass the queue, which requires an idle node that has
// been replying quickly. If so, the caller must call runDirect.
func (q *queue) beginDirect(ctx context.Context, c *call, now time.Duration) bool {
	if q.batching.Load() || !q.runner.interruptible() {
		return false
	}
	if len(c.keys) > 1 && !q.useMGET() {
		return false
	}
	if !q.runner.near() { // a read would time out, and any call might need a handshake, whose callbacks cannot be interrupted
		return false
	}
	if q.runner.pool.options().Limiter != nil { // it would count the short timeout as a failure
		return false
	}
	if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) < directTimeout {
		return false
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	busy := q.direct.running || len(q.waiting) > 0 || q.idle < len(q.workers)
	if busy || now < q.direct.resumeAt {
		return false
	}
	if !q.work.Enter() {
		return false
	}
	q.direct.running = true
	return true
}

// runDirect makes a round trip in the caller's goroutine.
func (q *queue) runDirect(c *call, began, timeout time.Duration) error {
	defer q.endDirect(began)
	result, err := q.roundTrip([]*call{c}, timeout)
	q.breaker.record(q.epoch.Add(began), c.firstKey(), result)
	return err
}

func (q *queue) endDirect(began time.Duration) {
	defer q.work.Leave()
	q.mu.Lock()
	defer q.mu.Unlock()
	if now := q.now(); now-began < min(directTimeout, q.budget) {
		q.direct = directState{}
	} else {
		cooldown := min(max(minCooldown, 2*q.direct.cooldown), maxCooldown)
		q.direct = directState{resumeAt: now + cooldown, cooldown: cooldown}
	}
}
