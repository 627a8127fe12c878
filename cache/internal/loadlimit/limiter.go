// Package loadlimit bounds concurrent loads, so that a cold cache or a Redis outage does not
// overload the database.
package loadlimit

import (
	"container/list"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"
)

// ErrOverloaded reports that a load was shed.
var ErrOverloaded = errors.New("cache: too many loads")

// The queue has two parts. The first few loads per slot wait for as long as their context allows,
// because their wait is only a small multiple of a load. The rest absorbs bursts and is governed
// by queueing delay.
const (
	reservedPerSlot = 4
	maxBurst        = 10_000
	// targetDelay is the queueing delay at which new loads are rejected. A queued burst is shed when
	// no slot has been released for this long.
	targetDelay = 500 * time.Millisecond
	// maxDelay bounds the wait of a burst while the queue is moving.
	maxDelay = 2 * time.Second
)

// Limiter grants slots in FIFO order. A nil Limiter grants every TryAcquire.
type Limiter struct {
	slots    *semaphore.Weighted
	reserved int
	running  atomic.Int64
	released atomic.Uint64
	shed     atomic.Uint64

	mu       sync.Mutex
	arrivals list.List // guarded by mu; the time.Time of each waiter, oldest first
}

// New returns a limiter with the given number of slots.
func New(slots int) *Limiter {
	return &Limiter{slots: semaphore.NewWeighted(int64(slots)), reserved: reservedPerSlot * slots}
}

// Acquire waits for a slot. It returns false and no error if the priority is raised first; the load
// then runs without a slot.
func (l *Limiter) Acquire(ctx context.Context, priority *Priority) (acquired bool, err error) {
	if l.TryAcquire() {
		return true, nil
	}
	raised := priority.Context()
	waiting, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(raised, func() { cancel(nil) })()
	defer l.enqueue(cancel)()
	switch {
	case l.slots.Acquire(waiting, 1) == nil:
		l.running.Add(1)
		return true, nil
	case raised.Err() != nil && ctx.Err() == nil:
		return false, nil
	case ctx.Err() != context.Canceled:
		l.shed.Add(1)
	}
	return false, fmt.Errorf("%w: timed out waiting for a load slot: %w", ErrOverloaded, context.Cause(waiting))
}

var (
	errFull    = errors.New("the queue is full")
	errDelayed = errors.New("the queueing delay is too high")
)

// enqueue records a waiter until leave is called, and calls shed if it must not wait any longer.
func (l *Limiter) enqueue(shed context.CancelCauseFunc) (leave func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	arrived := time.Now()
	var timer *time.Timer // guarded by mu
	switch ahead := l.arrivals.Len(); {
	case ahead < l.reserved:
	case ahead >= l.reserved+maxBurst:
		shed(errFull)
		return func() {}
	case arrived.Sub(l.arrivals.Front().Value.(time.Time)) >= targetDelay:
		shed(errDelayed)
		return func() {}
	default:
		seen := l.released.Load()
		timer = time.AfterFunc(targetDelay, func() {
			l.mu.Lock()
			defer l.mu.Unlock()
			switch released := l.released.Load(); {
			case timer == nil: // the waiter has left
			case released == seen, time.Since(arrived) >= maxDelay:
				shed(errDelayed)
			default:
				seen = released
				timer.Reset(targetDelay)
			}
		})
	}
	element := l.arrivals.PushBack(arrived)
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.arrivals.Remove(element)
		if timer != nil {
			timer.Stop()
			timer = nil
		}
	}
}

// TryAcquire takes a slot if one is free.
func (l *Limiter) TryAcquire() bool {
	if l == nil {
		return true
	}
	if !l.slots.TryAcquire(1) {
		return false
	}
	l.running.Add(1)
	return true
}

// Release frees a slot.
func (l *Limiter) Release() {
	if l != nil {
		l.running.Add(-1)
		l.released.Add(1)
		l.slots.Release(1)
	}
}

// Running returns the number of slots in use.
func (l *Limiter) Running() int { return int(l.running.Load()) }

// Waiting returns the length of the queue.
func (l *Limiter) Waiting() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.arrivals.Len()
}

// Shed returns the number of loads that were rejected or timed out in the queue.
func (l *Limiter) Shed() uint64 { return l.shed.Load() }
