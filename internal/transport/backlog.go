package transport

import (
	"slices"
	"time"
)

// A burst can queue more calls than the node answers within the budget. For a client with AbsorbBursts, the budget of
// such calls starts again with each reply, so they wait while the node works and still fail one budget after it stops.
//
// A burst also fills the run queue of the Go scheduler, and a reply that is not read in time looks like a timeout.
// The queue therefore measures how late its own timer runs, and allows for that.

// maxBudgets limits how long a call waits in a backlog.
const maxBudgets = 50

// AbsorbBursts lets calls outlast their budget while they are part of a backlog that the server is working off. It
// must be called before the client is used.
func (c *Client) AbsorbBursts() { c.absorbsBursts = true }

// backlog is guarded by queue.mu, and its times are on the queue's clock.
type backlog struct {
	replied time.Duration // when a round trip last succeeded

	lag, lagAt time.Duration // the longest recent delay of the timer, and when it ended
}

// noteBacklogLocked records that more calls are unanswered than fit into a round trip. That applies to all queues
// of the client, because a burst delays the goroutines of each.
func (q *queue) noteBacklogLocked() {
	if q.client.absorbsBursts {
		q.client.backlogSeen.Store(int64(max(1, q.now())))
	}
}

// unansweredLocked returns the number of calls that are waiting or were sent.
func (q *queue) unansweredLocked() int {
	n := len(q.waiting)
	for _, w := range q.workers {
		n += len(w.calls)
	}
	return n
}

// inBacklogLocked reports whether there has been a backlog since a time.
func (q *queue) inBacklogLocked(since time.Duration) bool {
	seen := time.Duration(q.client.backlogSeen.Load())
	return seen != 0 && (seen >= since || len(q.waiting) > MaxBatch)
}

// observeLagLocked records how late the timer is. A short delay is ignored, and a long one is remembered for as long
// as it extends deadlines.
func (q *queue) observeLagLocked(now time.Duration) {
	lag := now - q.timerDue
	if !q.armed || lag <= q.budget/4 {
		lag = 0
	}
	if b := &q.backlog; lag >= b.lag || now > b.lagAt+q.allowanceLocked() {
		b.lag = lag
		b.lagAt = now
	}
}

// allowanceLocked returns how long a round trip may take in a backlog. Its goroutine waits for the scheduler at
// least twice: before it writes and before it reads.
func (q *queue) allowanceLocked() time.Duration { return q.budget + 2*q.backlog.lag }

// shortOfCPULocked reports whether a backlog is due to this process, so that further connections would not help.
func (q *queue) shortOfCPULocked() bool {
	return q.backlog.lag > 0 && q.inBacklogLocked(q.waiting[0].deadline-q.budget)
}

// deadlineLocked returns when a call fails, unless the node replies to another one first.
func (q *queue) deadlineLocked(c *call) time.Duration {
	began := c.deadline - q.budget
	if !q.inBacklogLocked(began) {
		return c.deadline
	}
	return min(max(began, q.backlog.replied)+q.allowanceLocked(), began+maxBudgets*q.budget)
}

// excusedLocked reports whether a round trip in a backlog has timed out although the node may be working: it has
// replied to another one since, or this process was too busy to notice.
func (q *queue) excusedLocked(w *worker, now time.Duration) bool {
	began := w.began.Sub(q.epoch)
	return q.inBacklogLocked(began-q.budget) && now < max(began, q.backlog.replied)+q.allowanceLocked()
}

// resendLocked returns the unanswered reads of a worker to the front of the queue. err is the error of its round trip.
func (q *queue) resendLocked(w *worker, err error, now time.Duration) {
	var again []*call
	w.calls = slices.DeleteFunc(w.calls, func(c *call) bool {
		timedOutRead := len(c.cmds) == 0 && !c.finished.Load() && timedOut(err, c.reads)
		if !timedOutRead || q.deadlineLocked(c) <= now || slices.ContainsFunc(c.keys, q.large.has) {
			return false
		}
		clear(c.reads)
		c.claimed.Store(false)
		again = append(again, c)
		return true
	})
	q.waiting = slices.Insert(q.waiting, 0, again...)
}
