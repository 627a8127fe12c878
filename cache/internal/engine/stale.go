package engine

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/go-nearside/nearside/cache/internal/loadlimit"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/cache/internal/validity"
)

// Stale-if-error serves an expired value for at most StaleTTL when the loader fails. The value comes from Redis,
// which retains it for that long, or from the local tier, which retains it while there is room.
//
// An invalidated value is never served stale: Redis has deleted it, and its local entry is marked.

// StaleReasons maps local.Entry.StaleReason to a Why.
var StaleReasons = [...]Why{WhyHit, WhyFailed, WhyTimeout, WhyOverloaded, WhySlow, WhyRedis}

func whyFailed(err error) Why {
	switch {
	case errors.Is(err, loadlimit.ErrOverloaded):
		return WhyOverloaded
	case errors.Is(err, context.DeadlineExceeded):
		return WhyTimeout
	}
	return WhyFailed
}

// servesUnverified reports whether a stale value may be served although its invalidation could have been missed.
func (e *Engine) servesUnverified(bus store.BusState) bool {
	return e.policy.FallbackStale && bus == store.BusDown
}

// serveStale returns the last value of a key in place of a fresh one, and serves it locally for Policy.RetryAfter.
func (e *Engine) serveStale(f *flight, why Why) (a Answer, ok bool) {
	if e.policy.StaleTTL == Off || f.group.refresh != nil || f.need.direct || f.need.trial || f.need.audit || e.superseded(&f.target) {
		return a, false
	}
	now, ticket, unverified := e.rt.Clock.Now(), e.tickets.Add(1), false
	a, payload, ok := e.staleFromStore(f, now)
	// Without a live bus, the local copy may have been invalidated, so Redis takes precedence.
	if bus := e.rt.Backend.BusState(); e.Local != nil && f.need.since == 0 && (bus == store.BusLive || f.degraded()) {
		last := e.Local.Stale(f.Hash, f.Key, e.servesUnverified(bus))
		if last != nil && f.need.acceptsOrigin(last.Origin) && (!ok || last.Loaded > a.Loaded) {
			a = Answer{Row: last, Tier: TierLocal, Origin: last.Origin, Loaded: last.Loaded, end: last.End(), tags: last.Tags, tagSequence: f.Tags.Sequence}
			ok, unverified = true, !e.Local.Current(last)
		}
	}
	if !ok {
		return a, false
	}
	a.Why, a.Stale, a.ticket = why, true, ticket
	reason := slices.Index(StaleReasons[:], why)
	if !f.completed.Load() {
		e.Counters.Stale[reason].Add(1)
		e.recordAge(&a)
	}
	// A slow load continues, serving a value does not verify it, and a lagging inner entry confirms it only briefly.
	if why == WhySlow || unverified || a.expires != 0 || e.Local == nil {
		return a, true
	}
	row := e.values.NewRow(f.Key, a.Row)
	row.Loaded, row.StaleReason, row.Tags, row.Origin = a.Loaded, uint8(reason), a.tags, a.Origin
	var cost int64
	if a.Tier == TierRedis {
		cost = e.cost(&f.target, row, payload)
	} else if cost = e.Local.Cost(f.Hash); cost == 0 { // callers have this value, so it cannot be measured again
		return a, true
	}
	life := lifetime{from: now, ttl: min(e.policy.StaleLocalTTL, time.Duration(a.end-now)), staleEnd: a.end}
	if a.Tier == TierRedis {
		life = e.unverifiedSince(f.stale.ServerTime.Now, life)
	}
	e.storeLocal(&f.target, row, cost, life)
	return a, true
}

// staleFromStore returns a value that the store holds past its TTL.
func (e *Engine) staleFromStore(f *flight, now int64) (a Answer, payload []byte, ok bool) {
	if f.stale == nil || !f.need.acceptsOrigin(f.stale.Origin()) || !e.Validity.Fresh(f.Stamp, f.Hash) {
		return a, nil, false
	}
	l := *f.stale
	if !l.ServerTime.Known { // the lease script has returned the server's time since
		l.ServerTime = e.rt.Clock.Reading()
	}
	end := l.StaleEnd(e.policy.StaleTTL)
	if end <= now {
		return a, nil, false
	}
	a, payload, verdict, err := e.verify(&f.target, &l, e.verifyDependencies(f.group.values, verifyOptions{consistent: f.need.since != 0, stale: true}, &l)[0])
	if err != nil {
		e.Counters.DecodeErrors.Add(1)
	}
	a.end = end
	return a, payload, verdict == validity.Valid
}

// completeStale answers the callers of a slow load with stale values, where there are any.
func (e *Engine) completeStale(flights []*flight) {
	for _, f := range flights {
		if !f.completed.Load() {
			if stale, ok := e.serveStale(f, WhySlow); ok {
				e.complete(f, stale, false)
			}
		}
	}
}

// startSoftTimeout calls completeStale if a load exceeds SoftTimeout. The load then continues even if its callers
// leave, until stop is called.
func (e *Engine) startSoftTimeout(g *loadGroup, flights []*flight) (stop func()) {
	if e.policy.SoftTimeout == Off {
		return func() {}
	}
	// No mutex is used, because verifying the dependencies of a stale value can take a round trip.
	var claimed atomic.Bool // by the timer or by stop, whichever is first
	ended, joined := make(chan struct{}), false
	timer := time.AfterFunc(e.policy.SoftTimeout, func() {
		e.rt.Work.Go(func() {
			if !claimed.Swap(true) {
				defer close(ended)
				if joined = g.join(); joined {
					e.completeStale(flights)
				}
			}
		})
	})
	return func() {
		if timer.Stop(); claimed.Swap(true) {
			if <-ended; joined {
				g.leave()
			}
		}
	}
}
