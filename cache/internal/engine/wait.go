package engine

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/retry"
)

// Waiters for another process's load are notified through pub/sub. Messages can be lost, so they also poll, at a
// tenth of the time waited so far and within these bounds.
const (
	minPoll = 2 * time.Millisecond
	maxPoll = 100 * time.Millisecond
	// pollJitter keeps waiters that began together from polling in lockstep.
	pollJitter = 0.1
)

// mayWait reports whether a flight should wait for another process's load.
func (e *Engine) mayWait(f *flight) bool {
	g := f.group
	if f.State != store.StateLeased || e.policy.LeaseWait == Off || g.refresh != nil || e.churn.active(f.Hash, e.rt.Clock.Now()) {
		return false
	}
	e.noteRecursion(g.outer)
	return !g.outer.holdsSlot(e.rt.Limiter) || !e.mayBlockHolder(0)
}

// wait waits for keys that other processes are loading, until one of those loads is stored or handed off. A key is
// loaded here if its lease becomes free first, or if this process is elected to hedge a slow load. Keys that remain
// after LeaseWait are loaded without a lease.
func (e *Engine) wait(g *loadGroup, waiting []*flight) {
	e.Counters.LeaseWaits.Add(uint64(len(waiting)))
	wake, began := make(chan struct{}, 1), time.Now()
	for _, f := range waiting {
		f.waiter.notify, f.waiter.holder, f.outdated = wake, f.Holder(), false
		defer e.waiters.add(f.Physical[len(e.keys.Prefix):], &f.waiter)()
	}
	timeout, poll := time.After(e.policy.LeaseWait), time.NewTimer(retry.Shorten(minPoll, pollJitter))
	defer poll.Stop()
	var soft <-chan time.Time
	if e.policy.SoftTimeout != Off {
		soft = time.After(e.policy.SoftTimeout)
	}
	urgent, servedStale := g.priority.Context().Done(), false
	blocksLoader := g.outer.holdsSlot(e.rt.Limiter)
	for len(waiting) > 0 {
		if blocksLoader && e.mayBlockHolder(time.Since(began)) {
			e.load(g, waiting)
			return
		}
		all := false
		select {
		case <-wake:
		case <-poll.C:
			all = true
			poll.Reset(retry.Shorten(max(minPoll, min(maxPoll, time.Since(began)/10)), pollJitter))
		case <-soft:
			if servedStale = g.join(); servedStale { // the wait continues even if the callers leave
				defer g.leave()
				e.completeStale(waiting)
			}
			continue
		case <-urgent:
			blocksLoader, urgent = true, nil
			continue
		case <-timeout:
			e.Counters.LeaseTimeouts.Add(uint64(len(waiting)))
			e.load(g, waiting)
			return
		case <-g.ctx.Done():
			e.fail(waiting, g.ctx.Err())
			return
		case <-e.rt.Closing:
			e.fail(waiting, ErrClosed)
			return
		}
		waited, hedgeDelay := time.Since(began), e.loads.hedgeDelay()
		var again, still, toLoad []*flight
		for _, f := range waiting {
			if f.waiter.woken.Swap(false) || all {
				f.overdue, again = waited > e.policy.LeaseTTL, append(again, f)
			} else {
				still = append(still, f)
			}
		}
		again = e.lookup(g.ctx, again, lookupOptions{})
		for _, f := range again {
			f.hedge = e.policy.Hedge && f.waiter.hedgeDue(f.Holder(), waited, hedgeDelay)
		}
		for _, f := range e.lease(g, again) {
			if f.State == store.StateLeased && !f.outdated { // otherwise an inner key may change faster than this one loads
				still = append(still, f)
			} else {
				toLoad = append(toLoad, f)
			}
		}
		if waiting = still; len(toLoad) > 0 {
			joined := servedStale && g.join()
			e.startAsync(g.ctx, toLoad, func() {
				if joined {
					defer g.leave()
				}
				e.load(g, toLoad)
			})
		}
	}
}

// waiters holds the waits for keys that other processes are loading, by encoded key. The zero value is ready to use.
type waiters struct {
	mu    sync.Mutex
	byKey map[string][]*waiter // guarded by mu
}

type waiter struct {
	woken  atomic.Bool
	notify chan<- struct{} // shared by the waiters of one goroutine; has a buffer of one
	holder store.Token     // the lease that was seen last, or zero
	since  time.Duration   // how far into the wait the hedge delay began
}

// hedgeDue reports whether a lease has been awaited for the hedge delay, which then starts again. It also starts again
// with a new lease, whose load has only just begun.
func (w *waiter) hedgeDue(holder store.Token, waited, delay time.Duration) bool {
	var unknown store.Token
	if holder == unknown {
		return false
	}
	replaced := w.holder != unknown && w.holder != holder
	due := !replaced && waited-w.since > delay
	if w.holder = holder; replaced || due {
		w.since = waited
	}
	return due
}

// add registers a waiter until remove is called.
func (s *waiters) add(encoded string, w *waiter) (remove func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byKey == nil {
		s.byKey = make(map[string][]*waiter)
	}
	s.byKey[encoded] = append(s.byKey[encoded], w)
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		left := slices.DeleteFunc(s.byKey[encoded], func(other *waiter) bool { return other == w })
		if s.byKey[encoded] = left; len(left) == 0 {
			delete(s.byKey, encoded)
		}
	}
}

// wake notifies the waiters for some keys.
func (s *waiters) wake(encoded []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, key := range encoded {
		for _, w := range s.byKey[key] {
			w.woken.Store(true)
			select {
			case w.notify <- struct{}{}:
			default:
			}
		}
	}
}
