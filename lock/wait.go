package lock

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/go-nearside/nearside/internal/perkey"
	"github.com/go-nearside/nearside/internal/retry"
	"github.com/go-nearside/nearside/internal/subscribe"
)

// Waiters are notified of a release through pub/sub. Messages can be lost, so they also retry when the
// holder's TTL ends, and at least once a second.
//
// The subscription is created by the first waiter and lasts until Close.

const (
	// maxPoll is the longest interval between attempts.
	maxPoll = time.Second
	// maxJitter spreads out the attempts of waiters for the same lock.
	maxJitter = 50 * time.Millisecond
	// After a notification, a waiter delays its attempt by up to raceStep for each race that it has lost,
	// counting at most maxRaces. This limits the thundering herd on a contended lock.
	raceStep = 500 * time.Microsecond
	maxRaces = 16
	// subscribeTimeout is how long Redis may take to confirm the subscription.
	subscribeTimeout = 2 * time.Second
)

// contender queues the goroutines of this process that wait for one lock. Only the first contacts Redis.
type contender struct {
	turn *semaphore.Weighted
	wake chan struct{} // capacity 1; signals that the lock may be free

	failure atomic.Pointer[error] // the last error of the first waiter
}

// lastError returns the reason why the queued waiters do not have the lock.
func (c *contender) lastError() error {
	if err := c.failure.Load(); err != nil {
		return *err
	}
	return ErrUnknown
}

func newContender() *contender {
	return &contender{turn: semaphore.NewWeighted(1), wake: make(chan struct{}, 1)}
}

// waiters are the contenders of a Locker, and the subscriptions that wake them.
type waiters struct {
	byKey *perkey.Map[*contender]

	mu    sync.Mutex
	loops []*subscribe.Loop // guarded by mu; nil until the first wait
}

// notify signals that the lock may be free.
func (c *contender) notify() {
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

// listen subscribes on every node, unless it already has.
func (w *waiters) listen(nodes []*node, channel string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.loops != nil {
		return
	}
	for _, n := range nodes {
		w.loops = append(w.loops, subscribe.Start(n.calls.Topology(), subscribe.Config{
			Channels: []string{channel}, Silence: subscribeTimeout, Quiet: true,
			Live:    func() { w.byKey.DoAll((*contender).notify) }, // a message may have been missed
			Lost:    func(string, error) {},                        // Live wakes all waiters after the reconnect
			Message: func(_, key string) { w.byKey.Do(key, (*contender).notify) },
		}))
	}
}

// reconnect makes the subscriptions reconnect, because an expected notification did not arrive.
func (w *waiters) reconnect() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, loop := range w.loops {
		loop.Drop(subscribe.CauseSilence, errors.New("lock: no release notification received"))
	}
}

func (w *waiters) close(d time.Duration) (left int) {
	w.mu.Lock()
	loops := w.loops
	w.mu.Unlock()
	deadline := time.Now().Add(d)
	for _, loop := range loops {
		left += loop.Close(time.Until(deadline))
	}
	return left
}

// wait waits for its turn in this process, and then for the lock.
func (l *Locker) wait(ctx context.Context, p lockSpec) (*Lease, error) {
	c, leave := l.waiters.byKey.Enter(p.lock)
	defer leave()
	if !c.turn.TryAcquire(1) {
		open, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		defer context.AfterFunc(l.open, func() { cancel(ErrClosed) })()
		l.stats.waiting.Add(1)
		err := c.turn.Acquire(open, 1)
		l.stats.waiting.Add(-1) // contend counts it again
		if err != nil {
			if ctx.Err() == nil {
				return nil, ErrClosed
			}
			return nil, fmt.Errorf("%w: %w", c.lastError(), ctx.Err())
		}
	}
	defer c.turn.Release(1)
	return l.contend(ctx, p, c)
}

// contend retries until it has the lock or ctx is done.
func (l *Locker) contend(ctx context.Context, p lockSpec, c *contender) (*Lease, error) {
	// On a single Redis, attempts share an owner, so that a retry finds a lock taken by an unanswered call.
	owner := newOwner()
	mayHold := false
	defer func() {
		if mayHold {
			l.releaseInBackground(p, owner, l.nodes)
		}
	}()
	try := func() (lease *Lease, busy response, err error) {
		lease, busy, err = l.attempt(ctx, p, owner, true)
		if mayHold && errors.Is(err, ErrUnavailable) { // an earlier attempt may still have succeeded
			err = fmt.Errorf("%w; latest attempt: %w", ErrUnknown, err)
		}
		if len(l.nodes) > 1 {
			owner = newOwner()
			return lease, busy, err
		}

		// Only a reply about the lock settles what an earlier attempt may have taken.
		isBusy := errors.Is(err, ErrBusy)
		unsettled := mayHold && err != nil && !isBusy
		mayHold = unsettled || errors.Is(err, ErrUnknown)
		if !mayHold && !isBusy {
			owner = newOwner()
		}
		return lease, busy, err
	}
	lease, busy, err := try()
	if err == nil {
		return lease, nil
	}
	l.stats.waiting.Add(1)
	defer l.stats.waiting.Add(-1)
	timer := time.NewTimer(0)
	defer timer.Stop()
	races := 0 // lost to waiters woken by the same release
	for attempts := 1; ; attempts++ {
		failed := err
		c.failure.Store(&failed)
		switch {
		case ctx.Err() != nil && errors.Is(err, ctx.Err()), errors.Is(err, ErrClosed), isPermanent(err):
			return nil, err
		case ctx.Err() != nil:
			return nil, fmt.Errorf("%w: %w", err, ctx.Err())
		}
		pause := rand.N(min(time.Duration(attempts)*maxJitter, maxPoll))
		if errors.Is(err, ErrBusy) {
			l.waiters.listen(l.nodes, l.channel)
			pause = min(busy.left, maxPoll) + rand.N(maxJitter)
		}
		timer.Reset(pause)
		woken := false
		select {
		case <-c.wake:
			woken = true
		case <-timer.C:
		case <-ctx.Done():
			continue
		case <-l.open.Done():
			return nil, ErrClosed
		}
		spread := min(time.Duration(races), maxRaces) * raceStep
		if len(l.nodes) > 1 { // synchronized contenders would keep splitting the vote
			spread = min(time.Duration(attempts), 10) * 5 * time.Millisecond
		}
		if spread > 0 {
			retry.Sleep(ctx.Done(), rand.N(spread))
			select {
			case <-c.wake: // the next attempt covers this notification
			default:
			}
		}
		before := busy
		lease, busy, err = try()
		if err == nil {
			return lease, nil
		}
		switch again := before.fence != 0 && busy.fence > before.fence; { // the lock changed hands during the wait
		case again && woken:
			races++
		case again && before.left > pause:
			l.waiters.reconnect() // it was released without a notification
		}
	}
}
