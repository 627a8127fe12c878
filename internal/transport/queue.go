package transport

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/detach"
	"github.com/go-nearside/nearside/internal/group"
)

const maxWaiting = 250_000 // calls in one queue

// queue holds one client's calls to one node, and owns the workers that send them.
type queue struct {
	client  *Client
	breaker *breaker
	runner  *Runner
	budget  time.Duration
	epoch   time.Time // the origin of now, which the queues of a client share

	large      largeKeys
	sizer      Sizer // for calls without a size estimate
	merger     merger
	mgetDenied atomic.Bool
	batching   atomic.Bool // the last round trip had several calls
	calls      sync.Pool   // of *call; not global, because a channel must stay in its testing/synctest bubble
	work       group.Group // workers, length queries and direct calls
	wake       chan struct{}

	mu       sync.Mutex
	waiting  []*call
	workers  []*worker
	idle     int // workers blocked on wake
	direct   directState
	backlog  backlog
	timer    *time.Timer // runs expire
	timerDue time.Duration
	armed    bool
	closed   bool
}

func newQueue(c *Client, b *breaker) *queue {
	return &queue{client: c, breaker: b, runner: b.runner.with(c.budget), budget: c.budget, epoch: c.epoch, wake: make(chan struct{}, maxWorkers)}
}

// now reads only the monotonic clock, which is cheaper than time.Now.
func (q *queue) now() time.Duration { return time.Since(q.epoch) }

func (q *queue) do(ctx context.Context, cmds []*Command, flags callFlags) error {
	if q.breaker.rejects(q.budget, flags) {
		return ErrBreakerOpen
	}
	c := q.newCall()
	c.cmds = cmds
	err := q.run(ctx, c, flags)
	q.breaker.recordCall(flags, err, cmds)
	if err == nil {
		q.recycle(c)
	}
	return err
}

func (q *queue) get(ctx context.Context, key string) (string, error) {
	if q.breaker.rejects(q.budget, 0) {
		return "", ErrBreakerOpen
	}
	c := q.newCall()
	c.key[0] = key
	c.keys = c.key[:]
	c.reads = c.read[:]
	if err := q.read(ctx, c); err != nil {
		return "", err
	}
	read := c.read[0]
	q.recycle(c)
	return read.Value, read.Err
}

func (q *queue) getMany(ctx context.Context, keys []string, valueSize int64, reads []Read) error {
	if q.breaker.rejects(q.budget, 0) {
		return ErrBreakerOpen
	}
	c := q.newCall()
	c.keys = keys
	c.valueSize = valueSize
	c.reads = reads
	err := q.read(ctx, c)
	if err == nil {
		q.recycle(c)
	}
	return err
}

func (q *queue) read(ctx context.Context, c *call) error {
	if q.large.active.Load() {
		return q.readSmall(ctx, c)
	}
	return q.run(ctx, c, repeatable)
}

// run makes a call, directly if possible. After an error, a worker may still be using c.
func (q *queue) run(ctx context.Context, c *call, flags callFlags) error {
	began := q.now()
	deadline := began + q.budget
	if flags&repeatable == 0 {
		if ctx.Done() == nil && q.beginDirect(ctx, c, began) {
			return q.runDirect(c, began, q.budget)
		}
	} else if q.beginDirect(ctx, c, began) {
		err := q.runDirect(c, began, min(directTimeout, q.budget))
		if Classify(err) != Timeout || q.timeLeft(c, deadline) <= 0 {
			return err
		}
		next := q.wait(ctx, c, deadline)
		if err == ErrBudget && DialFailed(next) { // unlike a socket timeout, that error means that it had no connection
			return next
		}
		return afterSend(next)
	}
	return q.wait(ctx, c, deadline)
}

// timeLeft returns how long a call that is not queued may still wait.
func (q *queue) timeLeft(c *call, deadline time.Duration) time.Duration {
	q.mu.Lock()
	defer q.mu.Unlock()
	now := q.now()
	q.observeLagLocked(now)
	c.deadline = deadline
	return q.deadlineLocked(c) - now
}

// wait queues a call and waits for its result.
func (q *queue) wait(ctx context.Context, c *call, deadline time.Duration) error {
	if q.runner.pool == nil { // see call.ctx
		detached := detach.Borrow(ctx)
		defer detached.Release()
		c.ctx = detached
	}
	if err := q.enqueue(c, deadline); err != nil {
		return err
	}
	if ctx.Done() == nil {
		<-c.done
		return c.err
	}
	select {
	case <-c.done:
		return c.err
	case <-ctx.Done():
		c.claimed.Store(true) // keeps workers from sending it
		return ctx.Err()
	}
}

// enqueue adds a call to the queue, and wakes or starts a worker if one is available.
func (q *queue) enqueue(c *call, deadline time.Duration) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	switch {
	case q.closed:
		return redis.ErrClosed
	case len(q.waiting) >= maxWaiting:
		return errQueueFull
	}
	c.deadline = deadline
	c.finished.Store(false)
	q.waiting = append(q.waiting, c)
	if q.unansweredLocked() > MaxBatch {
		q.noteBacklogLocked()
	}
	switch {
	case q.idle > 0:
		q.idle--
		q.wake <- struct{}{}
	case len(q.workers) < minWorkers:
		q.addWorkerLocked()
	}
	if !q.armed {
		q.armLocked(q.maxQueueDelay())
	}
	return nil
}

func (q *queue) stuck() int {
	n := int(q.runner.abandoned.Load()) // see Client.route
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, w := range q.workers {
		if !w.began.IsZero() && time.Since(w.began) > q.budget {
			n++
		}
	}
	return n
}

// close rejects further calls, and returns the number of round trips still running at the deadline.
func (q *queue) close(deadline time.Time) (left int) {
	q.mu.Lock()
	q.closed = true
	for ; q.idle > 0; q.idle-- {
		q.wake <- struct{}{}
	}
	q.mu.Unlock()
	left = q.work.Close(time.Until(deadline)) + q.runner.Close(time.Until(deadline))
	q.mu.Lock()
	defer q.mu.Unlock()
	if left == 0 && q.timer != nil { // otherwise it must still end the remaining calls
		q.timer.Stop()
	}
	return left
}
