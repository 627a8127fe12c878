package cache

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/retry"
)

// Waiters for another process's load are notified through pub/sub. Messages can be lost, so they also
// poll, at a tenth of the time waited so far and within these bounds.
const (
	minPoll = 2 * time.Millisecond
	maxPoll = 100 * time.Millisecond
	// pollJitter keeps waiters that began together from polling in lockstep.
	pollJitter = 0.1
)

// awaitOtherProcess waits for keys that other processes are loading. A key is loaded here if its
// lease ends without a value, or if this process is elected to hedge a slow load. Keys that remain
// after LeaseWait are loaded without a lease and not stored.
func (c *Cache[K, V]) awaitOtherProcess(l *loadGroup, waiting []*attempt[K, V], loader Loader[K, V]) {
	wake := make(chan struct{}, 1)
	for _, a := range waiting {
		a.waiter.notify = wake
		defer c.waiters.add(c.redis.Encoded(a.physical), &a.waiter)()
	}
	began := time.Now()
	timeout := time.NewTimer(c.policy.LeaseWait)
	defer timeout.Stop()
	poll := time.NewTimer(retry.Shorten(minPoll, pollJitter))
	defer poll.Stop()
	urgent := l.priority.Context()
	var soft <-chan time.Time
	if c.policy.SoftTimeout != Off {
		timer := time.NewTimer(c.policy.SoftTimeout)
		defer timer.Stop()
		soft = timer.C
	}
	softened, hedgeAt := false, began.Add(c.hedgeDelay())
	for len(waiting) > 0 {
		var again, still, toLoad []*attempt[K, V]
		select {
		case <-wake:
			for _, a := range waiting {
				if a.waiter.woken.Swap(false) {
					again = append(again, a)
				} else {
					still = append(still, a)
				}
			}
		case <-poll.C:
			again = waiting
			poll.Reset(retry.Shorten(max(minPoll, min(maxPoll, time.Since(began)/10)), pollJitter))
		case <-urgent.Done(): // the holder of the lease may be waiting for the slot of this caller
			c.load(l, waiting, loader)
			return
		case <-soft:
			if !l.join() {
				continue // all have left: its context has ended
			}
			defer l.leave()
			softened = true
			c.completeStale(waiting)
			continue
		case <-timeout.C:
			c.stats.leaseTimeouts.Add(uint64(len(waiting)))
			c.load(l, waiting, loader)
			return
		case <-l.ctx.Done():
			c.failAll(flightsOf(waiting), l.ctx.Err())
			return
		case <-c.client.closing:
			c.failAll(flightsOf(waiting), ErrClosed)
			return
		}
		if time.Since(began) > c.policy.LeaseTTL {
			for _, a := range again {
				a.overdue = true
			}
		}
		if c.hedges && time.Now().After(hedgeAt) {
			again, still, hedgeAt = waiting, nil, time.Now().Add(c.hedgeDelay())
			for _, a := range again {
				a.hedge = true
			}
		}
		for _, a := range c.readRedis(l.ctx, again) {
			a.hedge = false
			if a.reading.State == store.StateLeased {
				still = append(still, a)
			} else {
				toLoad = append(toLoad, a)
			}
		}
		if waiting = still; len(toLoad) > 0 {
			goesOn := softened && l.join() // even if its callers leave
			c.startAsync(l.ctx, flightsOf(toLoad), func() {
				if goesOn {
					defer l.leave()
				}
				c.load(l, toLoad, loader)
			})
		}
	}
}

// movingAverage is an exponentially weighted average of durations. Concurrent updates may be lost.
type movingAverage struct{ nanos atomic.Int64 }

func (m *movingAverage) observe(d time.Duration) {
	old := cmp.Or(m.nanos.Load(), int64(d))
	m.nanos.Store(old + (int64(d)-old)/8)
}

const (
	minHedgeDelay = 500 * time.Millisecond
	maxHedgeDelay = 1500 * time.Millisecond
)

// hedgeDelay is how long another process's load may take before one waiter repeats it. The delay
// exceeds maxHedgeDelay only if loads are known to be slow, which would otherwise all run twice.
func (c *Cache[K, V]) hedgeDelay() time.Duration {
	average := time.Duration(c.loadTime.nanos.Load())
	if average == 0 {
		return maxHedgeDelay
	}
	return min(max(minHedgeDelay, 10*average), max(maxHedgeDelay, average*3/2))
}

// waiters are the waits for keys that another process is loading, by encoded key. The zero value is
// ready to use.
type waiters struct {
	mu    sync.Mutex
	byKey map[string][]*waiter // guarded by mu
}

// waiter is one wait for one key.
type waiter struct {
	woken  atomic.Bool
	notify chan<- struct{} // shared by the waiters of one goroutine; holds one
}

// add lets wake find a waiter until remove is called.
func (s *waiters) add(encoded string, a *waiter) (remove func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byKey == nil {
		s.byKey = make(map[string][]*waiter)
	}
	s.byKey[encoded] = append(s.byKey[encoded], a)
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		left := slices.DeleteFunc(s.byKey[encoded], func(other *waiter) bool { return other == a })
		if s.byKey[encoded] = left; len(left) == 0 {
			delete(s.byKey, encoded)
		}
	}
}

// wake wakes the callers that wait for a key.
func (s *waiters) wake(encoded string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, a := range s.byKey[encoded] {
		a.woken.Store(true)
		select {
		case a.notify <- struct{}{}:
		default:
		}
	}
}
