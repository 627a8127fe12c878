package lock

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
)

// closeGrace is how long Close waits for the holders of leases to release them.
const closeGrace = 250 * time.Millisecond

// Close shuts down the Locker. It cancels every lease context with the cause ErrClosed, gives holders
// 250 ms to call Release and then releases their locks. Waiting calls return ErrClosed. Close is
// idempotent, takes at most 4*Budget + 2 seconds and returns an error if work is still running. Close
// the Redis client afterward.
//
// If Redis does not confirm a release, the lock remains until it expires. Close returns no error for
// that, but Stats.LeftBehind counts it.
func (l *Locker) Close() error {
	l.closing.Do(func() { go l.end() })
	<-l.ended
	return l.err
}

func (l *Locker) end() {
	defer close(l.ended)
	l.mu.Lock()
	l.cancelOpen() // no lease is created after this
	l.mu.Unlock()
	held := l.held()
	for _, lease := range held {
		lease.finish(ErrClosed)
	}
	grace, cancel := context.WithTimeout(context.Background(), closeGrace)
	defer cancel()
	var releasing sync.WaitGroup
	for _, lease := range held {
		releasing.Go(func() {
			select {
			case <-lease.released:
			case <-grace.Done():
				lease.forceRelease()
			}
		})
	}
	releasing.Wait()
	deadline := time.Now().Add(2*l.options.Budget + time.Second)
	l.err = l.tracing.stop()
	left := l.attempts.Close(time.Until(deadline)) // locks taken by these attempts are released in the background
	left += l.waiters.close(time.Until(deadline)) + l.work.Close(time.Until(deadline))
	for _, n := range l.nodes {
		left += n.calls.Close(max(0, time.Until(deadline)))
	}
	if left > 0 {
		l.err = errors.Join(l.err, fmt.Errorf("lock: close: %d calls are still running", left))
	}
}
