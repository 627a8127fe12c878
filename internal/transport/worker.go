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
	timeout  time.Duration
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
		result, err := q.roundTrip(w.calls, w.timeout)
		q.mu.Lock()
		now := q.now()
		if result == nil {
			q.backlog.replied = now
		}
		q.observeLagLocked(now)
		if (isTimeout(result) || isTimeout(err)) && q.excusedLocked(w, now) {
			result = errInconclusive
			q.resendLocked(w, err, now)
		}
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
		n := 0
		commands := 0
		bytes := int64(0)
		for limit := q.client.pace.limit.Load(); n < len(q.waiting); n++ {
			c := q.waiting[n]
			withCommands := commands + len(c.cmds) + len(c.keys)
			withBytes := bytes + q.bytes(c)
			if commands > 0 && (withCommands > MaxBatch || withBytes > limit) {
				q.noteBacklogLocked()
				break
			}
			if c.claimed.CompareAndSwap(false, true) {
				w.calls = append(w.calls, c)
				w.keysRead = c.appendKeysRead(w.keysRead)
				commands = withCommands
				bytes = withBytes
			}
		}
		q.dequeueLocked(n)
		if len(w.calls) > 0 {
			w.began = time.Now()
			w.firstKey = w.calls[0].firstKey()
			w.timeout = q.budget
			if q.inBacklogLocked(w.calls[0].deadline - q.budget) {
				w.timeout = q.allowanceLocked()
			}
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

// dequeueLocked removes the first n calls. A short queue keeps its array, and a long one is not copied.
func (q *queue) dequeueLocked(n int) {
	if len(q.waiting) <= 2*MaxBatch {
		q.waiting = slices.Delete(q.waiting, 0, n)
		return
	}
	clear(q.waiting[:n])
	q.waiting = q.waiting[n:]
}

// maxQueueDelay is how long a call waits before a worker is added, in case all the others hang. With a distant server,
// it lets a round trip end first, because another worker may need a new connection.
func (q *queue) maxQueueDelay() time.Duration {
	oneTrip := q.runner.roundTripTime() * 5 / 4
	return min(max(q.budget/8, oneTrip), q.budget/4)
}

func (q *queue) armLocked(d time.Duration) {
	q.armed = true
	q.timerDue = q.now() + d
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
	if q.inBacklogLocked(q.timerDue - q.allowanceLocked()) {
		q.mu.Unlock()
		runtime.Gosched() // a timer skips the run queue, whose delay is to be measured
		q.mu.Lock()
	}
	now := q.now()
	pending := false
	next := now + q.maxQueueDelay()
	q.observeLagLocked(now)
	due := func(deadline time.Duration) bool {
		if deadline > now {
			pending = true
			next = min(next, deadline)
		}
		return deadline <= now
	}
	q.expireWaitingLocked(due)
	for _, w := range q.workers {
		q.expireSentLocked(w, due)
	}
	if len(q.waiting) > 0 {
		if stalledAt := q.waiting[0].deadline - q.budget + q.maxQueueDelay(); stalledAt > now {
			next = min(next, stalledAt)
		} else if q.idle == 0 && len(q.workers) < maxWorkers && !q.closed && !q.shortOfCPULocked() {
			q.addWorkerLocked()
		}
	}
	q.armed = pending
	if pending {
		q.armLocked(next - now)
	}
}

func (q *queue) expireWaitingLocked(due func(deadline time.Duration) bool) {
	ended := func(c *call) bool {
		if c.claimed.Load() {
			return true
		}
		if !due(q.deadlineLocked(c)) {
			return false
		}
		c.finish(ErrWaited)
		return true
	}
	// Deadlines are nearly in order, so only the front of a long queue is examined.
	for len(q.waiting) > MaxBatch && ended(q.waiting[0]) {
		q.dequeueLocked(1)
	}
	if len(q.waiting) <= MaxBatch {
		q.waiting = slices.DeleteFunc(q.waiting, ended)
	}
}

func (q *queue) expireSentLocked(w *worker, due func(deadline time.Duration) bool) {
	if w.began.IsZero() {
		return
	}
	began := w.began.Sub(q.epoch)
	// A round trip can outlast the budgets of its calls, and go-redis may not return from it for a long time.
	if !w.recorded && due(began+w.timeout) && !q.runner.interruptible() && !q.excusedLocked(w, q.now()) {
		q.recordLocked(w, ErrBudget)
	}
	queried := false
	for _, c := range w.calls {
		deadline := q.deadlineLocked(c)
		if !q.runner.interruptible() { // replies on other connections must not keep a call on a dead one waiting
			deadline = max(c.deadline, min(deadline, began+w.timeout+q.allowanceLocked()))
		}
		if !c.finished.Load() && due(deadline) {
			if !queried { // before the callers can read the keys again
				q.queryLengths(slices.Clone(w.keysRead))
				queried = true
			}
			c.finish(ErrBudget)
		}
	}
}
