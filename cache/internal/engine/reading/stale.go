package reading

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/entry"
	"github.com/go-nearside/nearside/cache/internal/engine/tiers"
	"github.com/go-nearside/nearside/cache/internal/engine/tracking"
	"github.com/go-nearside/nearside/cache/internal/loadlimit"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/cache/internal/validity"
	"github.com/go-nearside/nearside/internal/servertime"
)

// staleValues implements stale-if-error, which serves an expired value for at most StaleTTL when the loader fails. The
// value comes from Redis, which retains it for that long, or from the local tier, which retains it while there is room.
//
// An invalidated value is never served stale: Redis has deleted it, and its local entry is marked.
type staleValues struct {
	*base.Cache
	tiers    *tiers.Tiers
	entries  *entry.Converter
	verifier *tracking.Verifier
	flights  *flightTable
	ages     ageRecorder
}

// staleValue is an expired value that may be served.
type staleValue struct {
	Answer
	payload    []byte // of a value from the store
	unverified bool   // a local value whose invalidation may have been missed
}

// replaceFailure replaces the answer of a failed load with a stale one, if there is any.
func (s *staleValues) replaceFailure(f *flight, failure *Answer) {
	why := base.WhyFailed
	switch {
	case errors.Is(failure.Err, loadlimit.ErrOverloaded):
		why = base.WhyOverloaded
	case errors.Is(failure.Err, context.DeadlineExceeded):
		why = base.WhyTimeout
	}
	if stale, ok := s.serve(f, why); ok {
		*failure = stale
	}
}

// serve returns the last value of a key in place of a fresh one, and serves it locally for Policy.RetryAfter.
func (s *staleValues) serve(f *flight, why base.Why) (a Answer, ok bool) {
	if !s.Kind.ServesStale || !f.need.purpose.acceptsStale() || s.tiers.Superseded(&f.Item) {
		return Answer{}, false
	}
	now := s.Now()
	ticket := s.verifier.NextTicket()
	value, ok := s.newest(f, now)
	if !ok {
		return Answer{}, false
	}
	value.Why = why
	value.Stale = true
	value.ticket = ticket

	reason := slices.Index(base.StaleReasons[:], why)
	if !f.completed.Load() {
		s.Counters.Stale[reason].Add(1)
		s.ages.record(&value.Answer)
	}

	// A slow load continues, serving a value does not verify it, and a lagging inner entry confirms it only briefly.
	once := why == base.WhySlow || value.unverified || value.LagLimit != 0
	if !once && s.Kind.HasLocal {
		s.keepLocally(f, &value, uint8(reason), now)
	}
	return value.Answer, true
}

// newest returns the later of the expired values in the two tiers.
func (s *staleValues) newest(f *flight, now servertime.Client) (value staleValue, ok bool) {
	stored, isStored := s.fromStore(f, now)
	local, isLocal := s.fromLocal(f)
	if isLocal && (!isStored || local.Loaded > stored.Loaded) {
		return local, true
	}
	return stored, isStored
}

// fromStore returns a value that the store holds past its TTL.
func (s *staleValues) fromStore(f *flight, now servertime.Client) (value staleValue, ok bool) {
	if f.stale == nil || !f.need.acceptsOrigin(f.stale.Origin()) || !s.tiers.Validity.Fresh(f.Stamp, f.Hash) {
		return staleValue{}, false
	}
	if !s.Lookups.SetOf(f.stale.Lookups()).Known() {
		return staleValue{}, false
	}
	stored := *f.stale
	if !stored.ServerTime.Known { // the lease script has returned the server's time since
		stored.ServerTime = s.Client.Clock.Reading()
	}
	end := stored.StaleEnd(s.Policy.StaleTTL)
	if end <= now {
		return staleValue{}, false
	}

	options := tracking.Options{Consistent: f.need.strict(), Stale: true}
	inner := s.verifier.Verify(f.group.Values, options, &stored)[0]
	decoded, err := s.entries.Decode(&f.Item, &stored, inner)
	if err != nil {
		s.Counters.DecodeErrors.Add(1)
	}
	if decoded.Verdict != validity.Valid {
		return staleValue{}, false
	}

	value = staleValue{Answer: storedAnswer(&f.Item, decoded.Row, inner), payload: decoded.Payload}
	value.shareUntil = end
	return value, true
}

// fromLocal returns a value that the local tier holds past its TTL.
func (s *staleValues) fromLocal(f *flight) (value staleValue, ok bool) {
	if !s.Kind.HasLocal || f.need.strict() {
		return staleValue{}, false
	}
	bus := s.BusState()
	if bus != store.BusLive && !f.degraded() { // the copy may have been invalidated, so the store takes precedence
		return staleValue{}, false
	}
	row := s.tiers.Local.Stale(f.Hash, f.Key, servesUnverified(s.Cache, bus))
	if row == nil || !f.need.acceptsOrigin(row.Origin) {
		return staleValue{}, false
	}

	a := Answer{
		Row:         row,
		Tier:        base.TierLocal,
		Loaded:      row.Loaded,
		Origin:      row.Origin,
		Tags:        row.Tags,
		lookups:     row.Lookups,
		shareUntil:  row.End(),
		tagSequence: f.Tags.Sequence,
	}
	if row.Lagging { // LocalTTL may have ended before the lag
		a.LagLimit = s.tiers.LagLimit(row.Loaded, row.End())
	}
	return staleValue{Answer: a, unverified: !s.tiers.Local.Current(row)}, true
}

// servesUnverified reports whether a stale value may be served although its invalidation could have been missed.
func servesUnverified(c *base.Cache, bus store.BusState) bool {
	return c.Policy.FallbackStale && bus == store.BusDown
}

// keepLocally makes a stale value a local hit for a short time, so that not every read retries the loader.
func (s *staleValues) keepLocally(f *flight, value *staleValue, reason uint8, now servertime.Client) {
	row := s.Values.NewRow(f.Key, value.Row)
	row.Loaded = value.Loaded
	row.StaleReason = reason
	row.Tags = value.Tags
	row.Origin = value.Origin
	row.Lookups = value.lookups

	left := value.shareUntil.Sub(now)
	life := tiers.Lifetime{From: now, TTL: min(s.Policy.StaleLocalTTL, left), StaleEnd: value.shareUntil}
	var cost int64
	if value.Tier == base.TierRedis {
		cost = s.entries.Cost(&f.Item, row, value.payload)
		life = s.tiers.UnverifiedSince(f.stale.ServerTime.Now, life)
	} else {
		cost = s.tiers.Local.Cost(f.Hash) // callers have this value, so it cannot be measured again
		if cost == 0 {
			return
		}
	}
	s.tiers.StoreLocal(&f.Item, row, cost, life)
}

// completeSlow answers the callers of a slow load with stale values, where there are any.
func (s *staleValues) completeSlow(flights []*flight) {
	for _, f := range flights {
		if f.completed.Load() {
			continue
		}
		if stale, ok := s.serve(f, base.WhySlow); ok {
			s.flights.completeJoinable(f, stale)
		}
	}
}

// afterSoftTimeout is time.After for Policy.SoftTimeout. If that is off, the channel is nil.
func afterSoftTimeout(c *base.Cache) <-chan time.Time {
	if c.Policy.SoftTimeout == base.Off {
		return nil
	}
	return time.After(c.Policy.SoftTimeout)
}

// startSoftTimeout calls completeSlow if a load exceeds SoftTimeout. The load then continues even if its callers
// leave, until stop is called.
func (s *staleValues) startSoftTimeout(g *group, flights []*flight) (stop func()) {
	if s.Policy.SoftTimeout == base.Off {
		return func() {}
	}
	// No mutex is used, because verifying the dependencies of a stale value can take a round trip.
	var claimed atomic.Bool // by the timer or by stop, whichever is first
	served := make(chan struct{})
	joined := false

	serve := func() {
		if !claimed.CompareAndSwap(false, true) {
			return
		}
		defer close(served)
		joined = g.Join()
		if joined {
			s.completeSlow(flights)
		}
	}
	timer := time.AfterFunc(s.Policy.SoftTimeout, func() { s.Client.Work.Go(serve) })

	return func() {
		timer.Stop()
		if claimed.CompareAndSwap(false, true) {
			return
		}
		<-served
		if joined {
			g.Leave()
		}
	}
}
