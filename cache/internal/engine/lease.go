package engine

import (
	"slices"

	"github.com/go-nearside/nearside/cache/internal/store"
)

// maxLeaseRounds allows for the lease script returning an entry that is then rejected, because the script can
// neither decode it nor check its tags.
const maxLeaseRounds = 2

// lease requests the leases of flights that have missed, and completes those for which that returns a value. It
// returns the others, each with the store's latest answer.
func (e *Engine) lease(g *loadGroup, flights []*flight) (rest []*flight) {
	var wanted []*flight
	var hedged []*store.Request
	for _, f := range flights {
		if f.Stale && !e.placeholders {
			f.stale = new(f.Lookup)
		} else if f.Empty {
			f.stale = nil // it was deleted in the meantime
		}
		leased := f.State == store.StateLeased
		switch {
		case f.need.audit:
			rest = append(rest, f)
		case leased && f.hedge && e.rt.Clock.Reading().Known:
			hedged, rest = append(hedged, &f.Request), append(rest, f)
		case f.State == store.StateMiss, leased && (f.Unannounced || f.overdue):
			wanted = append(wanted, f)
		default:
			rest = append(rest, f)
		}
	}
	if len(hedged) > 0 {
		e.Counters.LeaseTimeouts.Add(uint64(e.store.ShareLeases(g.ctx, hedged, e.policy.LoadTimeout)))
	}
	mode := store.LeaseToRead
	if g.refresh != nil {
		mode = store.LeaseToRefresh
	}
	for round := 1; len(wanted) > 0; round++ {
		requests := make([]*store.Request, len(wanted))
		for i, f := range wanted {
			requests[i] = &f.Request
		}
		e.store.Lease(g.ctx, mode, requests)
		wanted = slices.DeleteFunc(e.acceptAll(g.ctx, wanted, false), func(f *flight) bool {
			final := f.State != store.StateMiss || round == maxLeaseRounds
			if final {
				rest = append(rest, f)
			}
			return final
		})
	}
	return rest
}

// heldLeases returns the leases that flights have been granted.
func heldLeases(flights []*flight) (held []store.HeldLease) {
	for _, f := range flights {
		if f.State == store.StateGranted {
			held = append(held, f.Granted.Held())
		}
	}
	return held
}

// why returns the reason for which a flight calls the loader.
func (f *flight) why() Why {
	switch {
	case f.group.refresh != nil:
		return whyRefresh
	case f.need.rollout == RolloutShadow:
		return WhyShadow
	case f.need.rollout == RolloutOff:
		return WhyOff
	case f.need.direct:
		return WhyDirect
	case f.deletePending, f.need.bypassed:
		return WhyBypassed
	}
	switch f.State {
	case store.StateGranted:
		return WhyMiss
	case store.StateNewer:
		return WhySchema
	case store.StateWriting:
		return WhyWriting
	case store.StateLeased, store.StateMiss:
		return WhyWait
	}
	return WhyRedis
}

// degraded reports whether the loader replaces a store that has failed or must not be read.
func (f *flight) degraded() bool { return f.why() == WhyRedis || f.why() == WhyBypassed }
