package transport

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/detach"
	"github.com/go-nearside/nearside/internal/group"
)

const (
	minTrips   = 2       // under way at once, while Redis is well
	maxTrips   = 16      // under way at once, while some hang
	maxWaiting = 100_000 // calls

	// directTimeout is the longest that a direct call can hold a caller that wants to leave.
	directTimeout = 10 * time.Millisecond
	// minCooldown is how long no call is direct after one took all of directTimeout: a Redis that
	// hangs holds up one caller in that time. Each further time it is twice as long, up to
	// maxCooldown: a Redis may be far away.
	minCooldown = 100 * time.Millisecond
	maxCooldown = time.Minute
)

// errFull says that too many calls wait already.
var errFull = errors.New("not sent to Redis: the queue is full")

// queue is the calls to one node, and the workers that make its trips.
type queue struct {
	began    time.Time // times are since then
	runner   *Runner
	shortcut *Runner // with directTimeout as its budget; nil where no call can be direct
	patient  *Runner // with lengthBudget, if that is more than the budget
	budget   time.Duration
	breaker  *breaker
	mget     atomic.Bool // whether all keys are the node's, so that GETs can travel as one MGET
	merger   *merger     // nil if script calls are never merged
	large    large
	pace     *pace       // of all queues of the collector
	size     Sizer       // for calls that bring no estimate
	group    group.Group // the workers, and the callers of direct calls
	calls    sync.Pool   // of *call
	wake     chan struct{}
	busy     atomic.Bool // the last trip took several calls: no call is direct

	mu          sync.Mutex
	waiting     []*call       // guarded by mu
	workers     []*worker     // guarded by mu
	idle        int           // guarded by mu; workers that wait to be woken
	closed      bool          // guarded by mu
	directBusy  bool          // guarded by mu; a direct call is under way
	directAfter time.Duration // guarded by mu; until then no call is direct
	cooldown    time.Duration // guarded by mu; how long no call is direct next time
	alarm       *time.Timer   // guarded by mu; runs expire
	armed       bool          // guarded by mu
}

// newQueue makes the queue of a node. If all keys are the node's, reads can travel as one MGET.
func newQueue(rdb redis.UniversalClient, budget time.Duration, b *breaker, pace *pace, all bool) *queue {
	q := &queue{
		pace:  pace,
		began: time.Now(), cooldown: minCooldown, runner: b.runner.With(budget), budget: budget, breaker: b, wake: make(chan struct{}, maxTrips),
		patient: b.runner.With(max(budget, lengthBudget)),
	}
	if _, node := rdb.(*redis.Client); node {
		q.shortcut = b.runner.With(min(directTimeout, budget))
	}
	q.mget.Store(all)
	return q
}

// do makes a call of some commands.
func (q *queue) do(ctx context.Context, cmds []*Command, insist bool) error {
	if !insist && q.breaker.rejects(q.budget) {
		return ErrBreakerOpen
	}
	c := q.newCall()
	c.cmds = cmds
	if err := q.once(ctx, c); err != nil {
		return err
	}
	q.free(c)
	return nil
}

// repeat makes a call of commands that may be sent twice.
func (q *queue) repeat(ctx context.Context, cmds []*Command) error {
	c := q.newCall()
	c.cmds = cmds
	if err := q.twice(ctx, c); err != nil {
		return err
	}
	q.free(c)
	return nil
}

// get reads one key.
func (q *queue) get(ctx context.Context, key string) (string, error) {
	if q.breaker.rejects(q.budget) {
		return "", ErrBreakerOpen
	}
	c := q.newCall()
	c.key[0] = key
	if q.large.some.Load() {
		if err := q.await(ctx, c.key[:]); err != nil {
			return "", err
		}
		if q.large.has(key) {
			return "", ErrTooLarge
		}
	}
	c.keys, c.reads = c.key[:], c.read[:]
	if err := q.twice(ctx, c); err != nil {
		return "", err
	}
	read := c.read[0]
	q.free(c)
	return read.Value, read.Err
}

// getMany reads some keys. After an error reads may still be written to.
func (q *queue) getMany(ctx context.Context, keys []string, each int64, reads []Read) error {
	if q.breaker.rejects(q.budget) {
		return ErrBreakerOpen
	}
	if q.large.some.Load() {
		return q.getSmall(ctx, keys, each, reads)
	}
	return q.getAll(ctx, keys, each, reads)
}

func (q *queue) getAll(ctx context.Context, keys []string, each int64, reads []Read) error {
	c := q.newCall()
	c.keys, c.each, c.reads = keys, each, reads
	if err := q.twice(ctx, c); err != nil {
		return err
	}
	q.free(c)
	return nil
}

// once makes a call. Who cannot leave before the budget ends may make it directly.
func (q *queue) once(ctx context.Context, c *call) error {
	began := q.now()
	if ctx.Done() == nil && q.tryDirect(ctx, c, began) {
		return q.runDirect(q.runner, c, began)
	}
	return q.wait(ctx, c, began+q.budget)
}

// twice makes a call directly if it may, and makes it again if that takes long.
func (q *queue) twice(ctx context.Context, c *call) error {
	began := q.now()
	until, sent := began+q.budget, false
	if !q.runner.Far() && q.tryDirect(ctx, c, began) { // else it would spoil a connection to a node that is just far away
		if err := q.runDirect(q.shortcut, c, began); Classify(err) != Timeout || q.now() >= until {
			return err
		}
		sent = true
	}
	err := q.wait(ctx, c, until)
	if sent && err == ErrWaited {
		return ErrBudget
	}
	return err
}

// direct makes a call past the queue, by a client that finds the nodes itself.
func (q *queue) direct(ctx context.Context, cmds []*Command, insist bool) error {
	if !insist && q.breaker.rejects(q.budget) {
		return ErrBreakerOpen
	}
	key, began := cmds[0].Key(), time.Now()
	err := q.runner.Do(ctx, cmds...)
	q.breaker.record(began, key, outcome(err, cmds))
	if report := q.breaker.server.onTrip; report != nil && Classify(err) != Caller {
		report(time.Since(began), len(cmds), err)
	}
	return err
}

// now is the time on the queue's clock.
func (q *queue) now() time.Duration { return time.Since(q.began) }

// wait puts a call into the queue and waits for the end of its trip, until its budget ends. After
// an error the call may still be somebody else's.
func (q *queue) wait(ctx context.Context, c *call, until time.Duration) error {
	if q.shortcut == nil { // other clients are used through clones, which have no hooks
		background := detach.Borrow(ctx)
		defer background.Release()
		c.ctx = background
	}
	if err := q.enter(c, until); err != nil {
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
		c.taken.Store(true) // not to be sent any more
		return ctx.Err()
	}
}

// enter puts a call into the queue, and sees to it that a worker looks there.
func (q *queue) enter(c *call, until time.Duration) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	switch {
	case q.closed:
		return redis.ErrClosed
	case len(q.waiting) >= maxWaiting:
		return errFull
	}
	c.until = until
	c.over.Store(false)
	q.waiting = append(q.waiting, c)
	switch {
	case q.idle > 0:
		q.idle--
		q.wake <- struct{}{}
	case len(q.workers) < minTrips:
		q.employ()
	}
	if !q.armed {
		q.arm(q.patience())
	}
	return nil
}

// tripsMade is the number of trips so far.
func (q *queue) tripsMade() uint64 {
	n := q.runner.Trips() + q.patient.Trips()
	if q.shortcut != nil {
		n += q.shortcut.Trips()
	}
	return n
}

// stuck is the number of trips that have outlived their budget.
func (q *queue) stuck() int {
	n := q.runner.Abandoned() // of a cluster that is not known yet
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, w := range q.workers {
		if !w.began.IsZero() && time.Since(w.began) > q.budget {
			n++
		}
	}
	return n
}

// close refuses further calls and waits for the trips under way, at most for d. It returns how many
// were left.
func (q *queue) close(d time.Duration) (left int) {
	deadline := time.Now().Add(d)
	q.mu.Lock()
	q.closed = true
	for ; q.idle > 0; q.idle-- {
		q.wake <- struct{}{}
	}
	q.mu.Unlock()
	left = q.group.Close(d)
	left = max(left, q.runner.Close(max(0, time.Until(deadline)))) // no worker makes direct calls
	q.mu.Lock()
	defer q.mu.Unlock()
	if left == 0 && q.alarm != nil {
		q.alarm.Stop() // else it goes on until the budgets of those left have ended
	}
	return left
}
