package ratelimit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/go-nearside/nearside/internal/retry"
)

// Wait blocks until the limits allow one request, and charges it. It returns ctx's error, without
// waiting if the deadline is too early.
//
// Wait does not fail open. During a Redis outage, by default and under [FailOpen], the process keeps approximately its
// previous share of the limit, or a tenth if it has just started. Use [FailLocal] if the share is
// known.
func (l *Limiter) Wait(ctx context.Context, id string, limits ...Limit) error {
	return l.WaitN(ctx, id, 1, limits...)
}

// WaitN is like Wait with a cost of n.
func (l *Limiter) WaitN(ctx context.Context, id string, n int64, limits ...Limit) error {
	c, err := l.prepare(Request{ID: id, Cost: n, Limits: limits}, false)
	if err != nil {
		return opError("wait", err)
	}
	err = l.wait(ctx, queueKey(id, limits), c)
	if err == nil {
		l.decideShadows(ctx, []*call{c}) // after leaving the queue, so that it delays no other waiter
	}
	return err
}

// wait repeats a call until it is allowed.
func (l *Limiter) wait(ctx context.Context, key string, c *call) error {
	c.waits = true
	queue, leave := l.queues.Enter(key) // only the first waiter asks Redis, since the others would be denied
	defer leave()
	open, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(l.open, func() { cancel(ErrClosed) })()
	if err := queue.enter(open, cancel); err != nil {
		return opError("wait", err)
	}
	defer queue.leave()
	for {
		if err := l.decide(ctx, []*call{c}); err != nil {
			return opError("wait", err)
		}
		r := c.result
		if r.Allowed {
			return nil
		}
		wait := max(r.RetryAfter, time.Millisecond)
		if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) < wait {
			return opError("wait", errors.Join(deadlineError(r.Limit.String(), wait), r.Err))
		}
		queue.setReadyAt(time.Now().Add(wait), r.Limit.String())
		if !retry.Sleep(open.Done(), wait) {
			return opError("wait", cmp.Or(ctx.Err(), ErrClosed))
		}
	}
}

func deadlineError(limit string, wait time.Duration) error {
	return fmt.Errorf("%w: the limit %s lets the call pass in %v", context.DeadlineExceeded, limit, wait)
}

// queueKey identifies a queue. Callers with different limits do not wait for each other.
func queueKey(id string, limits []Limit) string {
	var key strings.Builder
	key.WriteString(id)
	enforced, _ := splitShadow(limits)
	for _, l := range enforced {
		fmt.Fprintf(&key, "\x00%s", l)
		if l.Name == "" {
			fmt.Fprintf(&key, " %d %v %v", l.capacity(), l.FixedWindow, l.StrictWindow)
		}
	}
	return key.String()
}

// waitQueue orders the goroutines of this process that wait for the same limits. Only the first asks Redis.
type waitQueue struct {
	first *semaphore.Weighted

	mu      sync.Mutex
	readyAt time.Time // guarded by mu; when the first waiter is expected to proceed
	limit   string    // guarded by mu; the limit that delays it
	waiters map[*waiter]struct{}
}

type waiter struct {
	deadline time.Time
	cancel   context.CancelCauseFunc
}

func newWaitQueue() *waitQueue {
	return &waitQueue{first: semaphore.NewWeighted(1), waiters: map[*waiter]struct{}{}}
}

// enter waits until the caller is first in line. It fails early if the caller's deadline cannot be met.
func (t *waitQueue) enter(ctx context.Context, cancel context.CancelCauseFunc) error {
	if deadline, ok := ctx.Deadline(); ok {
		w := &waiter{deadline, cancel}
		t.mu.Lock()
		t.waiters[w] = struct{}{}
		t.cancelLateLocked()
		t.mu.Unlock()
		defer func() {
			t.mu.Lock()
			defer t.mu.Unlock()
			delete(t.waiters, w)
		}()
	}
	if t.first.Acquire(ctx, 1) != nil {
		return context.Cause(ctx)
	}
	return nil
}

func (t *waitQueue) leave() {
	t.mu.Lock()
	t.readyAt = time.Time{}
	t.mu.Unlock()
	t.first.Release(1)
}

// setReadyAt records when the first waiter can proceed, and cancels those with an earlier deadline.
func (t *waitQueue) setReadyAt(at time.Time, limit string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.readyAt = at
	t.limit = limit
	t.cancelLateLocked()
}

func (t *waitQueue) cancelLateLocked() {
	for w := range t.waiters {
		if w.deadline.Before(t.readyAt) {
			w.cancel(deadlineError(t.limit, time.Until(t.readyAt)))
		}
	}
}
