package simulation

import (
	"slices"
	"time"
)

// Retained: a value that was set stays until it expires or is invalidated.

// checkRetained checks a read that found nothing in the cache.
func (k *checker) checkRetained(c *call, key int) {
	if c.cache != values || c.bypasses() && !k.config.Authoritative {
		return
	}
	s := &suspect{checker: k, call: c, key: key, origin: k.heldThroughout(key, c.span), held: true}
	if s.origin == nil || !k.stillValid(s.origin, c) {
		s.origin, s.held = k.lastWrite(c, key), false
	}
	if s.origin != nil && !k.excuse(lossExceptions, s) {
		k.failCall("Retained", c, "found no value for key %d, although %s wrote %v at %s", key, s.origin.process.name, s.origin, seconds(s.origin.end))
	}
}

// stillValid reports whether a read must find a value that Redis has throughout. Only the invalidation of its cache or
// tag leaves a value in Redis.
func (k *checker) stillValid(o *origin, read *call) bool {
	invalidated := k.writesDuring(values, o.key, span{o.start, read.end}, func(c *call) bool {
		return c.action == invalidateAll || c.action == invalidateTags && c.tags[0] == tagOf(values, o.value.Group)
	})
	// A Set may first store its value with an outdated epoch, so the value counts once that call has succeeded.
	unfinished := o.end > read.start || o.call.err != nil
	mayBeOutdated := unfinished && k.writesDuring(values, o.key, span{0, o.start}, func(c *call) bool { return c.action == invalidateAll })
	return !invalidated && !mayBeOutdated && read.end < k.certainlyFreshUntil(o)
}

// lastWrite returns the last value that was stored for a key before a read, unless it may have been removed since.
func (k *checker) lastWrite(read *call, key int) *origin {
	for _, o := range slices.Backward(k.origins) {
		if o.cache != values || o.key != key || o.end > read.start || o.call.err != nil || o.rejected() || o.call == read {
			continue
		}
		removed := k.writesDuring(values, key, span{o.start, read.end}, func(other *call) bool {
			return other != o.call && !other.leavesAValue() && k.mayAffect(other, o, read)
		})
		if removed || read.end >= k.earliestExpiry(o, read) {
			return nil
		}
		return o
	}
	return nil
}

// leavesAValue reports whether a key that has a value still has one after a call.
func (c *call) leavesAValue() bool {
	return c.is(add, replace, extend) || c.overwrites() || c.err == nil && c.is(set, setMany, update)
}

// mayAffect reports whether a call can remove the value of an origin or of a write that competes with it. Only a
// tag can rule that out.
func (k *checker) mayAffect(c *call, o *origin, read *call) bool {
	return c.action != invalidateTags || slices.ContainsFunc(k.competing(o, read), func(other *origin) bool {
		return c.tags[0] == tagOf(values, other.value.Group)
	})
}

// competing returns an origin and the others whose values a read may find in its place.
func (k *checker) competing(o *origin, read *call) (all []*origin) {
	for _, other := range k.origins {
		if other.cache == o.cache && other.key == o.key && !other.rejected() && other.call != read && other.overlaps(span{o.start, read.end}) {
			all = append(all, other)
		}
	}
	return all
}

// earliestExpiry returns the first time at which the value of an origin, or one that competes with it, may expire.
func (k *checker) earliestExpiry(o *origin, read *call) time.Duration {
	first := k.certainlyFreshUntil(o)
	for _, other := range k.competing(o, read) {
		first = min(first, k.certainlyFreshUntil(other))
	}
	return first
}

func (k *checker) certainlyFreshUntil(o *origin) time.Duration {
	first := everything
	if !k.certainlyExtended(o) {
		first = k.ownLifeEnd(o)
	}
	for _, c := range k.extensions(o) {
		first = min(first, c.deadline-k.clockError())
	}
	return first
}

// ownLifeEnd is certainlyFreshUntil without Extend.
func (k *checker) ownLifeEnd(o *origin) time.Duration {
	switch {
	case o.deadline != 0:
		return o.deadline - k.clockError()
	case o.keepsExpiry():
		first := everything
		for _, replaced := range k.predecessors(o) {
			if k.expiry(replaced) >= o.start {
				first = min(first, k.certainlyFreshUntil(replaced))
			}
		}
		return first
	case k.config.Authoritative:
		return o.start + k.policy.TTL - k.clockError()
	}
	return o.start + k.shortestLife(k.policy.TTL)
}

// clockError is how well a process knows the server's clock, and how much a new server's can differ.
func (k *checker) clockError() time.Duration {
	return 2*k.config.roundTrip() + time.Millisecond + k.config.MaxSkew
}

// shortestLife returns how long an entry with a TTL is certainly fresh.
func (k *checker) shortestLife(ttl time.Duration) time.Duration {
	return time.Duration(float64(ttl)*(1-max(0, k.policy.Jitter))) - k.clockError()
}
