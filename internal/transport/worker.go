package transport

import (
	"runtime"
	"slices"
	"time"
)

// worker makes trips in a goroutine of its own.
type worker struct {
	began      time.Time // guarded by the queue's mu; when its present trip began, zero if it makes none
	calls      []*call   // guarded by the queue's mu for writing; those of its present trip
	keys       []string  // guarded by the queue's mu for writing; that it reads
	key        string
	unrecorded bool
}

// record passes the outcome of the worker's round trip to the circuit breaker, once. q.mu must be held.
func (q *queue) record(w *worker, outcome error) {
	if w.unrecorded {
		w.unrecorded = false
		q.breaker.record(w.began, w.key, outcome)
	}
}

// employ adds a worker. q.mu is held.
func (q *queue) employ() {
	w := &worker{}
	if q.group.Go(func() { q.work(w) }) {
		q.workers = append(q.workers, w)
	}
}

// work makes one trip after another. The workers beyond minTrips end when nobody waits.
func (q *queue) work(w *worker) {
	for q.take(w) {
		err, found := q.trip(q.runner, w.calls)
		q.mu.Lock()
		q.record(w, found) // before its callers go on
		q.mu.Unlock()
		for _, c := range w.calls {
			c.end(err)
		}
		runtime.Gosched() // who was just answered may ask again: the next trip takes them along
	}
}

// take waits for calls and gives a worker those of its next trip. It reports false when the worker
// is to end.
func (q *queue) take(w *worker) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	for {
		clear(w.calls)
		clear(w.keys)
		w.began, w.calls, w.keys = time.Time{}, w.calls[:0], w.keys[:0]
		n, commands, bytes := 0, 0, int64(0)
		for most := q.pace.most.Load(); n < len(q.waiting); n++ {
			c := q.waiting[n]
			weight := q.weight(c)
			if commands > 0 && (commands+c.size() > MaxBatch || bytes+weight > most) {
				break
			}
			if c.taken.CompareAndSwap(false, true) {
				w.calls, w.keys = append(w.calls, c), appendKeysRead(w.keys, c)
				commands, bytes = commands+c.size(), bytes+weight
			}
		}
		q.waiting = slices.Delete(q.waiting, 0, n)
		if len(w.calls) > 0 {
			w.began, w.key, w.unrecorded = time.Now(), w.calls[0].firstKey(), true
			q.busy.Store(len(w.calls) > 1)
			return true
		}
		if q.closed || len(q.workers) > minTrips {
			q.workers = slices.DeleteFunc(q.workers, func(other *worker) bool { return other == w })
			return false
		}
		q.idle++
		q.mu.Unlock()
		<-q.wake
		q.mu.Lock()
	}
}

// patience is how long a call waits for a trip before it starts one.
func (q *queue) patience() time.Duration { return q.budget / 8 }

// arm lets expire run in a while. q.mu is held.
func (q *queue) arm(in time.Duration) {
	q.armed = true
	if q.alarm == nil {
		q.alarm = time.AfterFunc(in, q.expire)
	} else {
		q.alarm.Reset(in)
	}
}

// expire ends the calls whose budget has ended, and runs again while there are others. The calls of
// a queue share this timer: one for each would cost more than all else that a call waits with. If
// somebody has waited for long, the trips under way may all hang: then it adds a worker.
func (q *queue) expire() {
	q.mu.Lock()
	defer q.mu.Unlock()
	now, pending := q.now(), false
	next := now + q.patience()
	ended := func(c *call, why error) bool {
		if c.until <= now {
			c.end(why)
			return true
		}
		pending, next = true, min(next, c.until)
		return false
	}
	q.waiting = slices.DeleteFunc(q.waiting, func(c *call) bool { return c.taken.Load() || ended(c, ErrWaited) })
	for _, w := range q.workers {
		if w.unrecorded {
			if left := q.budget - time.Since(w.began); left > 0 { // it began after its calls came
				pending, next = true, min(next, now+left)
			} else if q.shortcut == nil {
				q.record(w, ErrBudget) // it may hang for long; before its callers go on
			}
		}
		if slices.ContainsFunc(w.calls, func(c *call) bool { return c.until <= now && !c.over.Load() }) {
			q.checkLarge(slices.Clone(w.keys)) // before they go on, and ask again
		}
		for _, c := range w.calls {
			if !c.over.Load() {
				ended(c, ErrBudget)
			}
		}
	}
	if len(q.waiting) > 0 {
		if impatient := q.waiting[0].until - q.budget + q.patience(); impatient > now {
			next = min(next, impatient)
		} else if q.idle == 0 && len(q.workers) < maxTrips && !q.closed {
			q.employ()
		}
	}
	if q.armed = pending; pending {
		q.arm(next - now)
	}
}
