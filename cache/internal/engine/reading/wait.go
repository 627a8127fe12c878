package reading

import (
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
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

func pollInterval(waited time.Duration) time.Duration {
	return retry.Shorten(max(minPoll, min(maxPoll, waited/10)), pollJitter)
}

// mayWait reports whether a flight should wait for another process's load.
func (r *resolver) mayWait(f *flight) bool {
	if f.State != store.StateLeased || !f.need.purpose.awaitsLeases() || !r.Kind.AwaitsLeases {
		return false
	}
	if r.churn.active(f.Hash, r.Now()) {
		return false
	}
	outer := f.group.Outer
	r.runner.NoteRecursion(outer)
	return !r.runner.HoldsSlot(outer) || !r.runner.MayBlockHolder(0)
}

// wait waits for keys that other processes are loading, until one of those loads is stored or handed off. A key is
// loaded here if its lease becomes free first, or if this process is elected to hedge a slow load. Keys that remain
// after LeaseWait are loaded without a lease.
func (r *resolver) wait(g *group, waiting []*flight) {
	r.Counters.LeaseWaits.Add(uint64(len(waiting)))
	began := time.Now()
	wake := make(chan struct{}, 1)
	for _, f := range waiting {
		f.outdated = false
		f.waiter.notify = wake
		f.waiter.holder = f.Holder()
		remove := r.waiters.add(r.Keys.Encoded(f.Physical), &f.waiter)
		defer remove()
	}

	timeout := time.After(r.Policy.LeaseWait)
	poll := time.NewTimer(pollInterval(0))
	defer poll.Stop()
	softTimeout := afterSoftTimeout(r.Cache)
	prioritized := g.Prioritized()
	blocksLoader := r.runner.HoldsSlot(g.Outer)
	servedStale := false

	for len(waiting) > 0 {
		if blocksLoader && r.runner.MayBlockHolder(time.Since(began)) {
			r.load(g, waiting)
			return
		}

		polling := false
		select {
		case <-wake:
		case <-poll.C:
			polling = true
			poll.Reset(pollInterval(time.Since(began)))
		case <-softTimeout:
			servedStale = g.Join() // the wait continues even if the callers leave
			if servedStale {
				defer g.Leave()
				r.stale.completeSlow(waiting)
			}
			continue
		case <-prioritized:
			blocksLoader = true
			prioritized = nil
			continue
		case <-timeout:
			r.Counters.LeaseTimeouts.Add(uint64(len(waiting)))
			r.load(g, waiting)
			return
		case <-g.Context.Done():
			r.flights.fail(waiting, g.Context.Err())
			return
		case <-r.Client.Closing:
			r.flights.fail(waiting, base.ErrClosed)
			return
		}

		var toLoad []*flight
		waiting, toLoad = r.recheck(g, waiting, polling, time.Since(began))
		if len(toLoad) > 0 {
			r.loadAsync(g, toLoad, servedStale)
		}
	}
}

// recheck repeats the lookup and lease steps for the flights that were woken, or for all of them.
func (r *resolver) recheck(g *group, flights []*flight, all bool, waited time.Duration) (waiting, toLoad []*flight) {
	hedgeDelay := r.runner.History.HedgeDelay()
	var due []*flight
	for _, f := range flights {
		woken := f.waiter.woken.Swap(false)
		if woken || all {
			f.overdue = waited > r.Policy.LeaseTTL
			due = append(due, f)
		} else {
			waiting = append(waiting, f)
		}
	}

	missed := r.finder.lookup(g.Context, due, lookupOptions{})
	for _, f := range missed {
		f.hedge = r.Policy.Hedge && f.waiter.hedgeDue(f.Holder(), waited, hedgeDelay)
	}

	for _, f := range r.lease(g, missed) {
		// If the holder's entry was outdated, an inner key may change faster than this one loads. If its value could
		// not be shared, the same is likely for the next holder.
		nextLoadHelps := !f.outdated && !f.AwaitedInVain
		if f.State == store.StateLeased && nextLoadHelps {
			waiting = append(waiting, f)
		} else {
			toLoad = append(toLoad, f)
		}
	}
	return waiting, toLoad
}

// loadAsync loads some flights of a group while the others keep waiting. If their callers have stale values, the load
// continues without them.
func (r *resolver) loadAsync(g *group, flights []*flight, servedStale bool) {
	joined := false
	if servedStale {
		joined = g.Join()
	}
	r.startAsync(g, flights, func() {
		if joined {
			defer g.Leave()
		}
		r.load(g, flights)
	})
}
