package simulation

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/go-nearside/nearside/cache"
)

// Right: a value belongs to its key, "not found" was true during the allowed window, and an error has a cause.

// checkResult checks the result of a read for one key, and passes it on to Fresh or Retained.
func (k *checker) checkResult(c *call, r result) {
	loaderless := c.cache == values || c.action == getCached
	switch {
	case r.err == nil:
		k.checkValue(c, r)
	case loaderless && (r.err == errOmitted || errors.Is(r.err, cache.ErrNotCached)):
		k.checkRetained(c, r.key)
	case r.err != errOmitted && !errors.Is(r.err, cache.ErrNotFound):
		if !k.explained(c, r.err) {
			k.failCall("Right: unexplained error", c, "returned an error that its policy and the faults do not allow: %v", r.err)
		}
	case c.action == lookup:
		k.checkUnknownEmail(c, r.key)
	default:
		k.checkAbsence(c, r)
	}
}

func (k *checker) checkValue(c *call, r result) {
	o := k.originOf(r.value)
	switch {
	case o == nil || o.cache != c.cache || o.absent || o.failed:
		k.failCall("Right: foreign value", c, "returned %+v, which was never loaded or written for this cache", r.value)
	case o.rejected():
		k.failCall("Right: rejected value", c, "returned %v, which %v did not store", o, o.call)
	case o.uncommitted:
		k.failCall("Right: uncommitted value", c, "returned %v, which a transaction had not committed", o)
	case o.inBackground() && !c.background && k.policy.RefreshAfter == cache.Off:
		k.failCall("Audited: leaked value", c, "returned %v, which was loaded for an audit", o)
	case c.action == lookup && r.value.Email != r.key, c.action != lookup && o.key != r.key:
		k.failCall("Right: wrong key", c, "returned %v for key %d", o, r.key)
	case c.action == lookup:
		k.checkOwner(c, r, o)
	default:
		k.report(c, r, k.staleness(c, r, o, o.parts))
	}
}

// checkOwner treats a row that no longer has its email as a value from when it last had it.
func (k *checker) checkOwner(c *call, r result, o *origin) {
	owner, ok := k.db.latest(o.key, c.end, func(version row) bool { return version.owns(r.key) })
	if !ok {
		k.failCall("Right: wrong key", c, "returned %v, which never owned that email", o)
		return
	}
	parts := o.parts
	if owner.version < parts[0].version {
		parts = []part{{owner, o}}
	}
	k.report(c, r, k.staleness(c, r, o, parts))
}

// checkAbsence accepts "not found" if any load that found no row could still be served.
func (k *checker) checkAbsence(c *call, r result) {
	var newest *verdict
	for _, o := range slices.Backward(k.origins) {
		if o.absent && o.cache == c.cache && o.key == r.key && o.start < c.end {
			v := k.staleness(c, r, o, o.parts)
			if v.rule == "" {
				k.report(c, r, v)
				return
			}
			if newest == nil {
				newest = &v
			}
		}
	}
	switch {
	case newest != nil:
		k.report(c, r, verdict{rule: "Right: outdated absence", text: newest.text})
	case k.db.row(r.key, c.start).exists:
		k.failCall("Right: invented absence", c, "did not find key %d, although no load has missed it", r.key)
	}
}

// checkUnknownEmail requires that the email had no owner at some time during the call, unless failed lookups are
// cached.
func (k *checker) checkUnknownEmail(c *call, email int) {
	times := []row{{committed: c.start}}
	for _, versions := range k.db.versions {
		times = append(times, versions...)
	}
	for _, r := range times {
		if _, owned := k.db.owner(email, r.committed); !owned && c.overlaps(span{r.committed, r.committed}) {
			return
		}
	}
	if !k.mayBeCachedAsUnknown(c, email) && !k.excuse(lookupExceptions, &suspect{checker: k, call: c, key: email}) {
		k.failCall("Right: hidden row", c, "found no row, although the email had one throughout")
	}
}

// mayBeCachedAsUnknown reports whether a lookup may get the result of a query from before the email got its owner.
func (k *checker) mayBeCachedAsUnknown(c *call, email int) bool {
	var taken row // the last write that gave the email an owner
	for _, r := range slices.Concat(k.db.versions...) {
		if _, owned := k.db.owner(email, r.committed-1); r.owns(email) && !owned && r.committed < c.start && r.committed > taken.committed {
			taken = r
		}
	}
	if k.config.IndexNegativeTTL == 0 || taken.committed == 0 {
		return false
	}
	if !k.healthy(span{taken.committed - k.config.MaxQuery, c.end}) {
		return c.start < max(taken.committed, k.lastFault())+k.config.IndexNegativeTTL+recovery
	}
	return !slices.ContainsFunc(k.invalidations, func(inv *invalidation) bool {
		s := &suspect{checker: k, call: c, mode: c.mode, invalidation: inv}
		if c.tracked {
			s.mode = ordinary
		}
		return inv.cache == index && inv.row == taken && inv.call.end < c.start && s.overdue(inv.call.end)
	})
}

// explained reports whether a fault or the call's own timeout accounts for the error of a read.
func (k *checker) explained(c *call, err error) bool {
	during := func(actions ...action) bool {
		return k.faultDuring(c.span, func(f *step) bool { return f.is(actions...) })
	}
	switch {
	case errors.Is(err, errDatabase) && c.action == lookup && slices.ContainsFunc(k.calls, func(first *call) bool { // it joined that query
		return first.action == lookup && first.process == c.process && first.start < c.start && c.overlaps(first.span) && errors.Is(first.err, errDatabase)
	}):
		return true
	case errors.Is(err, errDatabase):
		return during(failingQuery) || slices.ContainsFunc(k.origins, func(o *origin) bool { // it joined a load that began earlier
			innerFailed := func(n *call) bool { // that read is checked itself
				return n != c && n.mode == nested && n.process == o.process && o.start <= n.start && n.end <= o.end && errors.Is(n.err, errDatabase)
			}
			return o.failed && o.process == c.process && c.concerns(o.key) && c.overlaps(span{o.start, k.loadEnd(o)}) && (slices.ContainsFunc(k.calls, innerFailed) ||
				slices.ContainsFunc(k.faults, func(f *step) bool { return f.action == failingQuery && o.overlaps(span{f.at, f.end()}) }))
		})
	case errors.Is(err, cache.ErrUnavailable):
		if c.cache == values {
			return (k.policy.Fallback == cache.FallbackError || k.config.Authoritative) && k.couldNotRead(c, anyKey)
		}
		replaying := k.faultDuring(c.span, func(f *step) bool { return f.loss > 0 })
		return k.policy.Fallback == cache.FallbackError && (k.redisFailed(c) || replaying)
	case errors.Is(err, cache.ErrIndexMismatch):
		return k.excuse(mismatchExceptions, &suspect{checker: k, call: c})
	case errors.Is(err, cache.ErrOverloaded) && k.timeWithoutSlots(span{c.start - time.Millisecond, c.end}) > 0:
		return true
	case errors.Is(err, context.DeadlineExceeded) && c.timeout > 0 && c.length() >= c.timeout:
		return true
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
		return c.canceled || k.timedOut(c)
	}
	return false
}

// timedOut reports whether a load that the call may have shared took all of LoadTimeout.
func (k *checker) timedOut(c *call) bool {
	return !k.healthy(c.span) && c.length() >= k.policy.LoadTimeout*9/10
}

// couldNotRead reports whether a call of the cache values has met an error, or a pending delete that may remove the value of a key.
func (k *checker) couldNotRead(c *call, key int) bool {
	if c.sawError {
		return true
	}
	retried := k.writesDuring(values, key, span{0, c.end}, func(other *call) bool {
		pending := c.deletePending || other.end >= c.start // it may begin and end during the call
		return other.process == c.process && !other.confirmed() && pending && c.start < k.recovered(c.process, other.end)
	})
	replayed := slices.ContainsFunc(c.keys, func(each int) bool { return (key == anyKey || key == each) && k.holdsRemovedValue(each, c.span) })
	return retried || c.deletePending && replayed
}

// holdsRemovedValue reports whether Redis had a value for a key during a span, because it had lost its removal.
func (k *checker) holdsRemovedValue(key int, during span) bool {
	return slices.ContainsFunc(k.heldDuring(key, during), func(held *origin) bool {
		written := held.start - k.clockError()
		if held.call.action == replace { // it has the time of the value that it has replaced
			written = 0
		}
		return k.writesDuring(values, key, span{written, during.end}, func(other *call) bool {
			_, lost := k.replayed(other, during.end)
			return lost && other != held.call
		})
	})
}

// redisFailed reports whether a call may have found Redis unavailable. A pending invalidation makes reads bypass
// Redis until its retry, so earlier errors count too.
func (k *checker) redisFailed(c *call) bool {
	return !k.connected(c.process, c.span) && c.process.sawErrors(span{c.start - recovery, c.end}) ||
		slices.ContainsFunc(k.calls, func(other *call) bool { // its context ended before Redis replied
			pending := writeTrips * k.config.roundTrip()
			if !k.connected(c.process, span{other.start, other.end + pending}) { // the reply may be lost, which is noticed later
				pending = recovery
			}
			return other.process == c.process && !other.confirmed() && c.overlaps(span{other.end, other.end + pending})
		})
}
