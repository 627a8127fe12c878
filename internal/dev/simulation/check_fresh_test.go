package simulation

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/go-nearside/nearside/cache"
)

// Fresh: the guarantees of docs/limits.md#freshness, and the TTLs.

// verdict is the result of checking one value. An empty rule means that the value may be served.
type verdict struct {
	rule, text string
	exceptions []string // that it needed
}

func (k *checker) report(c *call, r result, v verdict) {
	if v.rule != "" {
		k.failCall(v.rule, c, "returned %s for key %d: %s", k.describe(r), r.key, v.text)
	}
	for _, name := range v.exceptions {
		k.excused[name]++
	}
}

// staleness checks whether a read may return the value of an origin that contains the given rows.
func (k *checker) staleness(c *call, r result, o *origin, parts []part) (v verdict) {
	authoritative := o.cache == values && k.config.Authoritative
	if c.bypasses() && !authoritative {
		// Within one call, the entries of a tree may share the load of an ancestor.
		if !o.loaded || o.call == nil || !o.call.bypasses() || o.start < c.start && c.cache != tree {
			return verdict{rule: "Fresh: bypass", text: "it did not come from the database"}
		}
		return v
	}
	// The loaders of a batch may share the load of an ancestor.
	if c.uncached() && (!o.loaded || o.process != c.process || o.start < c.start && (c.cache != tree || c.mode != nested)) {
		return verdict{rule: "Fresh: mode", text: "its cache is not on, but it was not loaded after the call began"}
	}
	s := &suspect{checker: k, call: c, mode: c.mode, key: r.key, result: r, origin: o}
	if c.tracked || c.bypasses() { // the read of the outer entry is judged in its own mode
		s.mode = ordinary
	}
	for _, p := range parts {
		if c.mode == inJob && p.id == c.mustSee.id && p.version < c.mustSee.version && k.config.Replica != alwaysReplica && p.exists {
			return verdict{rule: "Fresh: job", text: fmt.Sprintf("its transaction committed v%d", c.mustSee.version)}
		}
	}
	allowed := func(exceptions []exception) bool {
		name := s.firstException(exceptions)
		v.exceptions = append(v.exceptions, name)
		return name != ""
	}
	if expiry := k.expiry(o); c.start > expiry && (authoritative || o.deadline != 0 || !allowed(expiryExceptions)) {
		return verdict{rule: "Fresh: expired", text: "it expired by " + seconds(expiry)}
	}
	for _, p := range parts {
		if k.config.tracks(o.cache) && p.exists && p.readBy != o && c.start > max(o.end, k.expiry(p.readBy)+max(0, k.policy.StaleTTL)) &&
			!allowed([]exception{ownBatch}) {
			return verdict{rule: "Fresh: expired dependency", text: fmt.Sprintf("it was built from %v, which expired by %s", p.readBy, seconds(k.expiry(p.readBy)))}
		}
	}
	if o.cache == values {
		parts = []part{{readBy: o}}
	}
	for _, inv := range k.invalidations {
		if inv.cache != o.cache || !slices.Contains(inv.keys, o.key) || inv.call.end > c.start {
			continue
		}
		for _, p := range parts {
			if s.invalidation, s.part = inv, p; inv.outdates(o, p) && !s.missingAgain() && s.overdue(inv.call.end) && !allowed(staleExceptions) {
				rule := "Fresh: invalidated"
				if c.mode != ordinary {
					rule += ", " + string(c.mode)
				}
				return verdict{rule: rule, text: fmt.Sprintf("%s invalidated it with %v at %s", inv.call.process.name, inv.call, seconds(inv.call.end))}
			}
		}
	}
	return v
}

// outdates reports whether an invalidation applies to a part of an origin's value.
func (inv *invalidation) outdates(o *origin, p part) bool {
	if inv.cache != values {
		return p.id == inv.row.id && p.version < inv.row.version && (inv.tag == "" || inv.tag == p.tag())
	}
	c := inv.call
	// A Set or Update that fails before it begins has no effect, and SetMany can fail for single keys.
	acted := c.err == nil || c.action != setMany && !c.overwrites() && (errors.Is(c.err, cache.ErrUnconfirmed) || errors.Is(c.err, cache.ErrNotKept))
	return acted && o.end < c.start && (inv.tag == "" || inv.tag == tagOf(values, o.value.Group))
}

// missingAgain reports whether the suspect's value depends on a missing row that is still or again missing. Unlike
// values, absences are not unique, so the dependency is then unchanged.
func (s *suspect) missingAgain() bool {
	last, ok := s.db.latest(s.part.id, s.call.end, func(r row) bool { return !r.exists })
	return s.config.tracks(s.origin.cache) && !s.part.exists && s.part.readBy != s.origin && ok && last.version >= s.invalidation.row.version
}

func (c *call) confirmed() bool {
	return c.overwrites() || !errors.Is(c.err, cache.ErrUnconfirmed) && !errors.Is(c.err, cache.ErrClosed)
}

// sessionLength is the shortest life of a session's token: DegradedTTL and the margin for clocks.
const sessionLength = degradedTTL + 2*time.Second

// ownSession reports whether the suspect's read has the token of the write that invalidated its value.
func (s *suspect) ownSession() bool {
	c, inv := s.call, s.invalidation
	return s.mode == inSession && inv.inSessionAt != 0 && inv.inSessionAt < c.start && c.start < inv.call.end+sessionLength
}

// overdue reports whether the suspect's read began too late to miss an invalidation that Redis had at a time.
func (s *suspect) overdue(applied time.Duration) bool {
	c, inv := s.call, s.invalidation
	var bound time.Duration
	switch {
	case c.process == inv.call.process, s.mode == consistent, s.mode == nested, s.ownSession(), s.mode == underLock && applied < c.acquired:
	case s.alwaysReadsRedis():
	case !s.config.hasBus():
		bound = max(0, s.policy.LocalTTL) + s.redisRead(c.process, span{inv.call.start, c.start})
		if inv.tag != "" {
			bound += tagSyncInterval
		}
	case s.connected(c.process, span{inv.call.start, min(c.start, applied+s.delivery(inv.call))}):
		bound = s.delivery(inv.call) // the message has arrived
	default:
		bound = 3 * s.config.Heartbeat
	}
	return applied != everything && c.start > applied+bound
}

// alwaysReadsRedis reports whether the suspect's cache is authoritative and has no local tier.
func (s *suspect) alwaysReadsRedis() bool {
	return s.call.cache == values && s.config.Authoritative && s.config.Policy.LocalTTL <= 0
}

// redisRead returns how long a read from Redis can take, including the lookup of its tags.
func (k *checker) redisRead(p *process, during span) time.Duration {
	if k.connected(p, during) {
		return fillTrips * k.config.roundTrip()
	}
	return 3 * readBudget
}

// loadEnd returns when the last key of an origin's batch was loaded.
func (k *checker) loadEnd(o *origin) time.Duration {
	if !o.loaded {
		return o.end
	}
	return k.loadEndOf(&loaderCall{o.span, o.process, o.call})
}

// loadEndOf returns the end of the consecutive loader calls that have the same cause as first.
func (k *checker) loadEndOf(first *loaderCall) time.Duration {
	at := first.end
	for _, lc := range k.loaderCalls {
		if lc.process == first.process && lc.call == first.call && lc.start <= at+time.Microsecond {
			at = max(at, lc.end)
		}
	}
	return at
}

// stored returns the latest time at which the value of an origin can have been stored.
func (k *checker) stored(o *origin) time.Duration {
	at := k.loadEnd(o)
	if at == everything || k.config.OpenLocal {
		return at
	}
	if !k.connected(o.process, span{o.start, at + fillTrips*k.config.roundTrip()}) { // the network may deliver the fill late
		return min(k.recovered(o.process, at), max(at+startup, k.lastFault()))
	}
	if o.loaded {
		at += fillTrips * k.config.roundTrip()
	}
	for _, inner := range o.inner {
		if k.config.tracks(o.cache) && inner != nil && inner.start < o.end { // its fill follows theirs
			at = max(at, k.stored(inner)+fillTrips*k.config.roundTrip())
		}
	}
	return at
}

// fillTrips is the number of round trips between the end of a load and its fill: one for the tags, one in the queue,
// three for a new connection, and two for a script that the server must learn.
const fillTrips = 7

func (k *checker) lastFault() (end time.Duration) {
	for _, f := range k.faults {
		end = max(end, f.end()+recovery)
	}
	return end
}

// expiry returns the latest time at which the value of an origin is fresh. A new server's clock can postpone that.
func (k *checker) expiry(o *origin) time.Duration {
	return min(everything, k.expiryOnOneClock(o)+k.config.MaxSkew)
}

func (k *checker) expiryOnOneClock(o *origin) time.Duration {
	last := k.ownExpiry(o)
	for _, c := range k.extensions(o) { // the time in transit adds to a deadline
		transit := min(everything/2, k.lastEffect(c)-c.start)
		last = max(last, c.deadline+transit+time.Millisecond)
	}
	return last
}

// ownExpiry is expiryOnOneClock without Extend.
func (k *checker) ownExpiry(o *origin) time.Duration {
	if o.deadline != 0 { // the time in transit adds to it
		sent := o.start
		if o.loaded {
			sent = o.end
		}
		return min(everything, o.deadline+min(everything/2, k.stored(o)-sent)+time.Millisecond)
	}
	if o.keepsExpiry() {
		var last time.Duration
		for _, replaced := range k.predecessors(o) {
			last = max(last, k.expiryOnOneClock(replaced))
		}
		return last
	}
	if o.absent {
		return k.stored(o) + max(time.Millisecond, k.policy.NegativeTTL)
	}
	if o.isUnleased() {
		return k.stored(o) + min(k.policy.TTL, degradedTTL)
	}
	return k.stored(o) + k.policy.TTL
}

// isUnleased reports whether a row was stored without a lease from before its query, in a cache with a loader.
func (o *origin) isUnleased() bool { return o.cache == rows && !o.loaded && o.call.is(set, add) }
