package reading

import (
	"github.com/go-nearside/nearside/cache/internal/store"
)

// maxLeaseRounds allows for the lease script returning an entry that is then rejected, because the script can
// neither decode it nor check its tags.
const maxLeaseRounds = 2

// lease requests the leases of flights that have missed, and completes those for which that returns a value. It
// returns the others in a new slice, each with the store's latest answer.
func (r *resolver) lease(g *group, flights []*flight) (rest []*flight) {
	var wanted []*flight
	var hedged []*store.Request
	for _, f := range flights {
		r.noteStale(f)
		switch {
		case !f.need.purpose.storesLoads():
			rest = append(rest, f)
		case r.mayHedge(f):
			hedged = append(hedged, &f.Request)
			rest = append(rest, f)
		case f.wantsLease():
			wanted = append(wanted, f)
		default:
			rest = append(rest, f)
		}
	}

	if len(hedged) > 0 {
		granted := r.tiers.Store.ShareLeases(g.Context, hedged, r.Policy.LoadTimeout)
		r.Counters.LeaseTimeouts.Add(uint64(granted))
	}

	for round := 1; len(wanted) > 0; round++ {
		unanswered := r.requestLeases(g, wanted)
		wanted = nil
		for _, f := range unanswered {
			rejected := f.State == store.StateMiss
			if rejected && round < maxLeaseRounds {
				wanted = append(wanted, f)
			} else {
				rest = append(rest, f)
			}
		}
	}
	return rest
}

// noteStale keeps the expired value that a lookup has found, which the answer to a lease request would overwrite.
func (r *resolver) noteStale(f *flight) {
	switch {
	case f.Stale && !r.Kind.Placeholders:
		f.stale = new(f.Lookup)
	case f.Empty: // it was deleted in the meantime
		f.stale = nil
	}
}

// mayHedge reports whether a flight should try to load under the lease of a slow holder.
func (r *resolver) mayHedge(f *flight) bool {
	return f.State == store.StateLeased && f.hedge && r.Client.Clock.Reading().Known
}

// wantsLease reports whether a flight must send a lease request. For a key that is leased, the request tells the holder
// that there are waiters, or takes over a lease that has expired.
func (f *flight) wantsLease() bool {
	if f.State == store.StateLeased {
		return f.Unannounced || f.overdue
	}
	return f.State == store.StateMiss
}

// requestLeases sends one round of requests, and returns the flights that it has not completed.
func (r *resolver) requestLeases(g *group, flights []*flight) (unanswered []*flight) {
	mode := store.LeaseToRead
	if flights[0].isRefresh() {
		mode = store.LeaseToRefresh
	}
	requests := make([]*store.Request, len(flights))
	for i, f := range flights {
		requests[i] = &f.Request
	}
	r.tiers.Store.Lease(g.Context, mode, requests)
	return r.finder.acceptAll(g.Context, flights, false)
}

// divide decides what follows for the result of lease, whose memory it reuses. A refresh that has not got its lease
// ends here, because another process is doing the work.
func (r *resolver) divide(flights []*flight) (toWait, toLoad []*flight) {
	toLoad = flights[:0]
	for _, f := range flights {
		switch {
		case r.mayWait(f):
			toWait = append(toWait, f)
		case f.holdsLease(), !f.isRefresh():
			toLoad = append(toLoad, f)
		}
	}
	return toWait, toLoad
}
