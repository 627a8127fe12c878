package reading

import (
	"cmp"
	"context"
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/loading"
	"github.com/go-nearside/nearside/cache/internal/engine/tracking"
	"github.com/go-nearside/nearside/cache/internal/frame"
	"github.com/go-nearside/nearside/cache/internal/mode"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/servertime"
)

// A caller joins a flight before its answer is known (worthJoining), and afterwards checks whether it may use that
// answer (mustRepeat).

// freshness is a read's condition for sharing a flight. The zero value is that of an ordinary read, and accepts any.
type freshness struct {
	purpose Purpose
	origin  uint64            // see Plan.Origin
	since   servertime.Client // when the probe of a consistent read began, or Plan.LoadedAfter

	// These fields describe the probe of a consistent read.
	lease      frame.Token // that it has found
	unverified bool        // it has failed; such reads have separate flights, which skip the store
	bypassed   bool        // it was not sent because of a pending delete, which does not indicate a failure of the store

	repeated bool // the answer of one flight has already proved useless
}

// needOf returns the freshness with which a read begins.
func (r *Reader) needOf(ctx context.Context, p *Plan, level base.Level) freshness {
	need := freshness{purpose: p.Purpose, origin: p.Origin, since: p.LoadedAfter}
	if level == base.LevelSource && p.Loader != nil {
		need.purpose = barred
		need.since = r.Now()
	}
	if loading.Enclosing(ctx).InAudit() {
		need.purpose |= forAudit
	}
	return need
}

// strict reports whether the read rejects an answer that may be older than the read itself.
func (need *freshness) strict() bool { return need.since != 0 }

// mayProbe reports whether any valid entry in the store answers the read.
func (need *freshness) mayProbe() bool { return need.purpose.readsStore() && need.origin == 0 }

// mayShare reports whether two reads can share a flight at all.
func (need *freshness) mayShare(other *freshness) bool {
	sameProbe := need.unverified == other.unverified && need.bypassed == other.bypassed
	return need.purpose == other.purpose && need.origin == other.origin && sameProbe
}

func (need *freshness) acceptsOrigin(origin uint64) bool {
	return need.origin == 0 || need.origin == origin
}

// loadStart records the conditions under which a flight called the loader.
type loadStart struct {
	at    servertime.Client // 0 if nested reads may use the local tier
	lease frame.Token       // a lease that was in the store before the call
}

// acceptsLoad reports whether a load has missed no invalidation of its key: it began after the read, or the probe
// still found its lease, which an invalidation would have removed.
func (need *freshness) acceptsLoad(start *loadStart) bool {
	sameLease := need.lease != frame.Token{} && start.lease == need.lease
	return start.at >= need.since || sameLease
}

// recordStart records the start of a load, and returns the mode for the loader's own reads. Those may use the local
// tier only if no strict read gets the result, and if that is either not stored or verified by its readers.
func (r *resolver) recordStart(flights []*flight, now servertime.Client) *mode.Mode {
	nested := mode.Default
	for _, f := range flights {
		storedUnverified := !r.Kind.Tracked && !f.degraded()
		if f.need.strict() || storedUnverified {
			nested = mode.Nested
			f.start.at = now
			if !r.Kind.Tracked { // otherwise the invalidation of an inner key leaves the lease in place
				f.start.lease = cmp.Or(f.Granted.Token, f.need.lease)
			}
		}
		f.loading.Store(true)
	}
	return nested
}

// worthJoining reports whether the answer of f may turn out to be fresh enough.
func (f *flight) worthJoining(need *freshness) bool {
	switch {
	case !need.strict():
		return true
	case f.completed.Load():
		return f.satisfies(need, &f.answer)
	case need.repeated && !f.need.strict():
		return false
	case need.unverified, !need.purpose.readsStore():
		// Without the store, waiting for the running load and sharing the next one protects the database.
		return true
	}
	return !f.loading.Load() || need.acceptsLoad(&f.start)
}

// satisfies reports whether an answer from f is recent enough for a read.
func (f *flight) satisfies(need *freshness, a *Answer) bool {
	if !need.strict() || !a.DescribesRow() {
		return true
	}
	switch a.Tier {
	case base.TierLoader:
		return need.acceptsLoad(&f.start)
	case base.TierRedis:
		// An ordinary flight verifies dependencies with local copies.
		verified := f.need.strict() || tracking.ListOf(a.Tags) == nil
		return f.began >= need.since && !need.unverified && verified
	}
	return false
}

// arrival is the state when a call began.
type arrival struct {
	at          servertime.Client
	tagSequence uint64
	ticket      uint64
	// maxAge is how long before at a shared load may have begun, because an invalidation since then may have been
	// missed. It is anyAge while the bus is live, because a message then detaches the flight.
	maxAge time.Duration
}

const anyAge = -1

func (a arrival) limitsAge() bool { return a.maxAge != anyAge }

// exceedsAge reports whether a time is more than maxAge before the arrival.
func (a arrival) exceedsAge(since servertime.Client) bool { return a.at.Sub(since) > a.maxAge }

func (r *Reader) arrive() arrival {
	arrived := arrival{
		tagSequence: r.tiers.Validity.TagStamp().Sequence,
		ticket:      r.verifier.LastTicket(),
		at:          r.Now(),
		maxAge:      anyAge,
	}
	switch r.BusState() {
	case store.BusDown:
		arrived.maxAge = r.Client.Heartbeat
	case store.BusDisabled:
		arrived.maxAge = max(0, r.Policy.LocalTTL)
	}
	return arrived
}

// mustRepeat reports whether an op that has joined another caller's flight has to read again, because the answer may
// have been invalid or expired when its caller arrived, or because the load timed out well before the caller's own
// LoadTimeout.
func (r *Reader) mustRepeat(ctx context.Context, op *Op, a *Answer, joinedAt time.Time, arrived arrival) bool {
	f := op.awaited
	if !f.satisfies(&op.need, a) || a.laggedBefore(arrived) || f.suitsOnlyItsLoader(ctx, a) {
		return true
	}

	// The flight of such an answer must be removed, because it stays joinable while its value is being stored.
	if !a.validFor(arrived) {
		if a.Reads != nil {
			a.AwaitFill(ctx) // the repeated read then verifies the entry, instead of waiting for its lease
		}
		r.flights.remove(f)
		return true
	}
	if !op.need.strict() && r.tooOld(f, a, arrived) {
		a.AwaitFill(ctx) // the repeated read then finds the value in the store, unless it was invalidated
		r.flights.remove(f)
		return true
	}

	if !loading.TimedOut(a.Err) || ctx.Err() != nil {
		return false
	}
	return time.Since(joinedAt) < r.Policy.LoadTimeout*9/10
}

// laggedBefore reports whether an answer from a replica had expired when a caller arrived.
func (a *Answer) laggedBefore(arrived arrival) bool {
	return a.LagLimit != 0 && arrived.at > max(a.LagLimit, a.Loaded)
}

// suitsOnlyItsLoader reports whether an answer is incomplete because of the load that has started the flight, in a way
// that does not apply to the caller with ctx.
func (f *flight) suitsOnlyItsLoader(ctx context.Context, a *Answer) bool {
	if a.suspect && !loading.Enclosing(ctx).LacksContext() {
		return true
	}
	return a.Reads.InCycle() && f.group.Outer != nil
}

// validFor reports whether an answer may go to a caller. A value's tags and dependencies are unknown until it has been
// loaded, so callers join a flight regardless of them. If the caller arrived first, they need no check.
func (a *Answer) validFor(arrived arrival) bool {
	if !a.DescribesRow() {
		return true
	}
	if list := tracking.ListOf(a.Tags); list != nil && a.ticket <= arrived.ticket {
		expired := !a.Stale && arrived.at > list.Until()
		if expired || !list.Unchanged() {
			return false
		}
	}
	if a.tagSequence >= arrived.tagSequence {
		return true
	}
	own := tracking.OwnTags(a.Tags)
	return own != nil && own.Valid()
}

// tooOld reports whether an answer was last known to be valid more than maxAge before a caller arrived.
func (r *Reader) tooOld(f *flight, a *Answer, arrived arrival) bool {
	switch {
	case !arrived.limitsAge(), !a.DescribesRow():
		return false
	case a.Why == base.WhyRedis, a.Why == base.WhyBypassed: // answers without the store have their own bounds
		return false
	case a.Stale:
		return !servesUnverified(r.Cache, r.BusState()) && arrived.exceedsAge(f.began)
	case a.handedOff:
		return arrived.exceedsAge(f.began)
	}
	return a.Tier == base.TierLoader && arrived.exceedsAge(a.Loaded)
}
