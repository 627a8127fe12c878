package engine

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/go-nearside/nearside/cache/internal/mode"
	"github.com/go-nearside/nearside/cache/internal/store"
)

// A caller joins a flight before its answer is known, and afterwards checks whether it may use that answer.

// freshness is a read's condition for sharing a flight. The zero value accepts any.
type freshness struct {
	since      int64       // when the probe began, on the client's clock, or Plan.LoadedAfter
	lease      store.Token // the lease that the probe found
	origin     uint64      // see Plan.Origin
	unverified bool        // the probe failed; such reads have separate flights, which skip the store
	bypassed   bool        // it was not sent because of a pending delete, which does not indicate a failure of the store
	direct     bool        // see Plan.LoadedAfter
	source     bool        // it has levelSource, which the reads of its loader inherit
	repeated   bool        // an ordinary flight has already proved useless
	trial      bool        // see Plan.trial
	audit      bool        // see Plan.audit
	rollout    Rollout     // see Plan.rollout
}

// sameKind reports whether two reads can share a flight at all.
func (need *freshness) sameKind(other *freshness) bool {
	return need.unverified == other.unverified && need.bypassed == other.bypassed && need.direct == other.direct && need.source == other.source && need.origin == other.origin &&
		need.rollout == other.rollout && need.trial == other.trial && need.audit == other.audit
}

func (need *freshness) acceptsOrigin(origin uint64) bool {
	return need.origin == 0 || need.origin == origin
}

// loadStart records the conditions under which a flight called the loader.
type loadStart struct {
	at    int64       // 0 if nested reads may use the local tier
	lease store.Token // a lease that was in the store before the call
}

// markLoading records the start of a load, and returns the mode for the loader's own reads. Those may use the local
// tier only if no consistent read gets the result, and if that is either not stored or verified by its readers.
func (e *Engine) markLoading(flights []*flight, now int64) *mode.Mode {
	nested := mode.Default
	for _, f := range flights {
		switch tracked := e.policy.TrackDependencies; {
		case tracked && f.need.since != 0: // the invalidation of an inner key leaves the lease in place
			nested, f.start = mode.Nested, loadStart{at: now}
		case !tracked && (!f.degraded() || f.need.since != 0):
			nested, f.start = mode.Nested, loadStart{now, cmp.Or(f.Granted.Token, f.need.lease)}
		}
		f.loading.Store(true)
	}
	return nested
}

// acceptsLoad reports whether a load has missed no invalidation of its key: it began after the read, or the probe
// still found its lease, which an invalidation would have removed.
func (need *freshness) acceptsLoad(start *loadStart) bool {
	return start.at >= need.since || start.lease == need.lease && need.lease != store.Token{}
}

// worthJoining reports whether the answer of f may turn out to be fresh enough.
func (f *flight) worthJoining(need *freshness) bool {
	switch {
	case need.since == 0:
		return true
	case f.completed.Load():
		return f.satisfies(need, &f.answer)
	case need.repeated && f.need.since == 0:
		return false
	}
	// Without Redis, waiting for the running load and sharing the next one protects the database.
	return need.unverified || need.direct || !f.loading.Load() || need.acceptsLoad(&f.start)
}

// satisfies reports whether an answer from f is fresh enough.
func (f *flight) satisfies(need *freshness, a *Answer) bool {
	switch {
	case need.since == 0 || !a.describesRow():
		return true
	case a.Tier == TierLoader:
		return need.acceptsLoad(&f.start)
	}
	deps, _ := dependenciesOf(a.tags) // an ordinary flight verifies them with local copies
	return a.Tier == TierRedis && f.began >= need.since && !need.unverified && (deps == nil || f.need.since != 0)
}

// arrival is the state when a call began.
type arrival struct {
	tagSequence uint64
	ticket      uint64
	at          int64
	// maxAge is how long before at a shared load may have begun, because an invalidation since then may have been
	// missed. It is negative while the bus is live, because a message then detaches the flight.
	maxAge time.Duration
}

func (e *Engine) arrive() arrival {
	arrived := arrival{tagSequence: e.Validity.TagStamp().Sequence, ticket: e.tickets.Load(), at: e.rt.Clock.Now(), maxAge: -1}
	switch e.rt.Backend.BusState() {
	case store.BusDown:
		arrived.maxAge = e.rt.Heartbeat
	case store.BusDisabled:
		arrived.maxAge = max(0, e.policy.LocalTTL)
	}
	return arrived
}

// mustRepeat reports whether a caller that joined another caller's flight has to read again, because the answer may
// have been invalid or expired when the caller arrived, or because the load timed out well before the caller's own
// LoadTimeout.
func (e *Engine) mustRepeat(ctx context.Context, f *flight, a *Answer, joined time.Time, arrived arrival, need *freshness) bool {
	if !f.satisfies(need, a) || a.expires != 0 && arrived.at > max(a.expires, a.Loaded) {
		return true
	}
	if a.doubtful && !enclosingLoad(ctx).lacksContext() || a.reads.inCycle() && f.group.outer != nil { // it suits only the enclosing load
		return true
	}
	if !a.validFor(arrived) {
		if a.reads != nil {
			a.AwaitFill(ctx) // the repeated read then verifies the entry, instead of waiting for its lease
		}
		e.flights.remove(f) // it stays joinable while its value is being stored
		return true
	}
	if need.since == 0 && e.tooOld(f, a, arrived) {
		a.AwaitFill(ctx) // the repeated read then finds the value in the store, unless it was invalidated
		e.flights.remove(f)
		return true
	}
	_, timedOut := errors.AsType[*loadTimeout](a.Err)
	return timedOut && ctx.Err() == nil && time.Since(joined) < e.policy.LoadTimeout*9/10
}

// validFor reports whether an answer may go to a caller. A value's tags and dependencies are unknown until it has been
// loaded, so callers join a flight regardless of them. If the caller arrived first, they need no check.
func (a *Answer) validFor(arrived arrival) bool {
	if !a.describesRow() {
		return true
	}
	deps, own := dependenciesOf(a.tags)
	if deps != nil && a.ticket <= arrived.ticket && (!a.Stale && arrived.at > deps.until || !deps.unchanged()) {
		return false
	}
	return a.tagSequence >= arrived.tagSequence || own != nil && own.Valid()
}

// tooOld reports whether an answer was last known to be valid more than maxAge before a caller arrived. Answers that
// were produced without Redis have their own bounds.
func (e *Engine) tooOld(f *flight, a *Answer, arrived arrival) bool {
	switch {
	case arrived.maxAge < 0 || !a.describesRow() || a.Why == WhyRedis || a.Why == WhyBypassed:
		return false
	case a.Stale:
		return !e.servesUnverified(e.rt.Backend.BusState()) && arrived.at-f.began > int64(arrived.maxAge)
	case a.handedOff:
		return arrived.at-f.began > int64(arrived.maxAge)
	}
	return a.Tier == TierLoader && arrived.at-a.Loaded > int64(arrived.maxAge)
}
