package transport

import (
	"runtime"
	"slices"
	"time"
)

// The number of concurrent round trips of a queue exceeds minWorkers only while some are slow.
const minWorkers, maxWorkers = 2, 16

// worker describes the current round trip of a worker goroutine. It is written under queue.mu.
type worker struct {
	began    time.Time // zero while idle
	calls    []*call
	keysRead []string // a copy, because the commands must not be accessed during the round trip
	firstKey string
	recorded bool // the circuit breaker has the outcome
}

func (q *queue) addWorkerLocked() {
	w := new(worker)
	if q.work.Go(func() { q.runWorker(w) }) {
		q.workers = append(q.workers, w)
	}
}

func (q *queue) runWorker(w *worker) {
	for q.nextBatch(w) {
		result, err := q.roundTrip(w.calls, q.budget)
		q.mu.Lock()
		q.recordLocked(w, result)
		q.mu.Unlock()
		for _, c := range w.calls {
			c.finish(err)
		}
		runtime.Gosched() // lets the callers that were just woken join the next batch
	}
}

// recordLocked passes the outcome of a round trip to the circuit breaker, once. This precedes waking
// the callers, so that their next calls see an open breaker.
func (q *queue) recordLocked(w *worker, outcome error) {
	if !w.recorded {
		w.recorded = true
		q.breaker.record(w.began, w.firstKey, outcome)
	}
}

// nextBatch waits for calls and assigns them to w. It reports false if the worker should exit.
func (q *queue) nextBatch(w *worker) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	for {
		clear(w.calls)
		clear(w.keysRead)
		*w = worker{calls: w.calls[:0], keysRead: w.keysRead[:0]}
		n, commands, bytes := 0, 0, int64(0)
		for limit := q.client.pace.limit.Load(); n < len(q.waiting); n++ {
			c := q.waiting[n]
			withCommands, withBytes := commands+len(c.cmds)+len(c.keys), bytes+q.bytes(c)
			if commands > 0 && (withCommands > MaxBatch || withBytes > limit) {
				break
			}
			if c.claimed.CompareAndSwap(false, true) {
				w.calls, w.keysRead = append(w.calls, c), c.appendKeysRead(w.keysRead)
				commands, bytes = withCommands, withBytes
			}
		}
		q.waiting = slices.Delete(q.waiting, 0, n)
		if len(w.calls) > 0 {
			w.began, w.firstKey = time.Now(), w.calls[0].firstKey()
			q.batching.Store(len(w.calls) > 1)
			return true
		}
		if q.closed || len(q.workers) > minWorkers {
			q.workers = slices.DeleteFunc(q.workers, func(other *worker) bool { return other == w })
			return false
		}
		q.idle++
		q.mu.Unlock()
		<-q.wake
		q.mu.Lock()
	}
}

// maxQueueDelay is how long a call waits before a worker is added, in case all the others hang.
func (q *queue) maxQueueDelay() time.Duration { return q.budget / 8 }

func (q *queue) armLocked(d time.Duration) {
	q.armed = true
	if q.timer == nil {
		q.timer = time.AfterFunc(d, q.expire)
	} else {
		q.timer.Reset(d)
	}
}

// expire fails the calls whose budget has ended, adds a worker if the queue is stalled, and schedules
// itself while calls remain. Calls share this timer, because one each would dominate their cost.
func (q *queue) expire() {
	q.mu.Lock()
	defer q.mu.Unlock()
	now, pending := q.now(), false
	next := now + q.maxQueueDelay()
	expired := func(c *call, err error) bool {
		if c.deadline <= now {
			c.finish(err)
			return true
		}
		pending, next = true, min(next, c.deadline)
		return false
	}
	q.waiting = slices.DeleteFunc(q.waiting, func(c *call) bool { return c.claimed.Load() || expired(c, ErrWaited) })
	for _, w := range q.workers {
		if !w.began.IsZero() && !w.recorded {
			if left := q.budget - time.Since(w.began); left > 0 { // it can outlast the budgets of its calls
				pending, next = true, min(next, now+left)
			} else if !q.runner.interruptible() {
				q.recordLocked(w, ErrBudget) // go-redis may not return for a long time
			}
		}
		if slices.ContainsFunc(w.calls, func(c *call) bool { return c.deadline <= now && !c.finished.Load() }) {
			q.probeLengths(slices.Clone(w.keysRead)) // before the callers can read the keys again
		}
		for _, c := range w.calls {
			if !c.finished.Load() {
				expired(c, ErrBudget)
			}
		}
	}
	if len(q.waiting) > 0 {
		if stalledAt := q.waiting[0].deadline - q.budget + q.maxQueueDelay(); stalledAt > now {
			next = min(next, stalledAt)
		} else if q.idle == 0 && len(q.workers) < maxWorkers && !q.closed {
			q.addWorkerLocked()
		}
	}
	if q.armed = pending; pending {
		q.armLocked(next - now)
	}
}
