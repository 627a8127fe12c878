package simulation

import (
	"errors"
	"slices"

	"github.com/go-nearside/nearside/cache"
)

// Atomic: Add, Replace, Extend and Take report what a consistent read would have found, and act on exactly that.

// inDoubt is how long after ErrUnknown a change may be applied: WriteBudget, and the error of the estimate of the server's clock.
const inDoubt = 2 * writeBudget

func (c *call) isConditional() bool { return c.is(add, replace, extend, take) }

// overwrites reports whether a call is the Set of an authoritative cache, which removes nothing if it fails.
func (c *call) overwrites() bool {
	return c.is(set, setMany) && c.cache == values && c.process.w.config.Authoritative
}

// hadNoEffect reports whether a call has returned without changing anything.
func (c *call) hadNoEffect() bool {
	known := c.end != everything && !errors.Is(c.err, cache.ErrUnknown)
	return known && (c.isConditional() && !c.applied || c.overwrites() && c.action == set && c.err != nil)
}

// rejected reports whether the value of an origin was certainly not stored.
func (o *origin) rejected() bool { return !o.loaded && o.call != nil && o.call.hadNoEffect() }

// keepsExpiry reports whether the value of an origin expires when the one that it replaced would have.
func (o *origin) keepsExpiry() bool {
	return !o.loaded && o.call != nil && o.call.action == replace && o.deadline == 0
}

func (k *checker) checkCondition(c *call) {
	key := c.keys[0]
	switch foundValue := c.applied != (c.action == add); {
	case c.err != nil:
	case c.action == add && !c.applied && c.written[0].deadline != 0 && c.written[0].deadline <= c.end: // it may have passed before the write
	case c.action == take && foundValue:
		k.checkOnlyTaker(c)
	case !foundValue && c.action != take: // the result of a Take is checked like that of a read
		k.checkRetained(c, key)
		k.checkOnlyAdder(c)
	case foundValue && !slices.ContainsFunc(k.origins, func(o *origin) bool {
		return o.cache == values && o.key == key && o.start < c.end && o.call != c && !o.rejected() && k.staleness(c, result{key: key}, o, nil).rule == ""
	}):
		k.failCall("Atomic: invented value", c, "found a value, although the key had none")
	}
}

// lostBetween reports whether Redis may have lost the effect of one call before another one ended.
func (k *checker) lostBetween(first, second *call) bool {
	return slices.ContainsFunc(k.faults, func(f *step) bool { return f.losesData() && f.at < second.end && f.lossSpan().overlaps(first.span) })
}

func (k *checker) checkOnlyTaker(c *call) {
	o := k.originOf(c.results[0].value)
	for _, other := range k.calls {
		if o != nil && other != c && other.action == take && other.applied && other.end <= c.end && other.results[0].value == o.value &&
			!k.excuse(takeExceptions, &suspect{checker: k, call: c, origin: o, other: other}) {
			k.failCall("Atomic: taken twice", c, "returned %v, which %s had taken at %s", o, other.process.name, seconds(other.start))
		}
	}
}

// checkOnlyAdder covers the concurrent calls, which Retained does not.
func (k *checker) checkOnlyAdder(c *call) {
	for _, other := range k.calls {
		if c.action != add || other == c || other.action != add || other.cache != values || !other.applied || other.keys[0] != c.keys[0] || !other.overlaps(c.span) {
			continue
		}
		both := span{min(c.start, other.start), max(c.end, other.end)}
		removed := k.writesDuring(values, c.keys[0], both, func(w *call) bool { return w.action != add })
		if !removed && k.healthy(both) && both.end < k.earliestExpiry(other.written[0], c) && both.end < k.earliestExpiry(c.written[0], other) &&
			!k.excuse(lossExceptions, &suspect{checker: k, call: c, key: c.keys[0], origin: other.written[0]}) {
			k.failCall("Atomic: added twice", c, "succeeded, like the call of %s at %s", other.process.name, seconds(other.start))
		}
	}
}

// predecessors returns the origins with lifetimes of their own whose values a Replace may have found.
func (k *checker) predecessors(replacing *origin) (all []*origin) {
	for _, o := range k.origins {
		if o.cache == values && o.key == replacing.key && o.start < replacing.end && o.call != nil && !o.rejected() && !o.keepsExpiry() {
			all = append(all, o)
		}
	}
	return all
}

// extensions returns the calls of Extend that may have moved the expiry of an origin's value.
func (k *checker) extensions(o *origin) (all []*call) {
	for _, c := range k.calls {
		if c.action == extend && o.cache == values && c.keys[0] == o.key && !c.hadNoEffect() && k.lastEffect(c) > o.start {
			all = append(all, c)
		}
	}
	return all
}

// certainlyExtended reports whether an origin's value has lost its own expiry for good.
func (k *checker) certainlyExtended(o *origin) bool {
	return slices.ContainsFunc(k.extensions(o), func(c *call) bool {
		undone := k.faultDuring(span{c.start, everything}, (*step).losesData)
		return c.applied && k.heldThroughout(o.key, c.span) == o && !undone
	})
}
