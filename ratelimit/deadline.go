package ratelimit

import "time"

// clockSkew is the most by which two periods that were computed from one deadline can disagree about it.
const clockSkew = time.Minute

// A hold makes the requests since from count at least until to, in a window whose period was computed from a deadline. The rules are
// those of deadline.lua. The zero value holds nothing.
type hold struct {
	from, to time.Time
	isCut    bool // to the period; it would be given anew in each call, so even Peek keeps it
}

func newHold(from, to, deadline time.Time) hold {
	return hold{from, earlier(to, deadline), to.After(deadline)}
}

// endOf returns when a request of the given date stops counting.
func (u *usage) endOf(date time.Time) time.Time {
	end := date.Add(u.memory())
	if u.hold.to.After(end) && !date.Before(u.hold.from) {
		return u.hold.to
	}
	return end
}

// holdFrom returns the hold that another version gives u.
func (u *usage) holdFrom(old *usage, now time.Time) hold {
	kind := u.version.kind
	isWindow := kind == kindWindow || kind == kindStrict
	if !isWindow || old.version.kind != kind {
		return hold{}
	}
	deadline := now.Add(u.limit.Period)
	tolerance := min(u.limit.Period, clockSkew)
	if old.hold.to.After(now) {
		isShorterPlan := old.hold.to.Sub(deadline) > tolerance
		if isShorterPlan {
			return hold{}
		}
		return newHold(old.hold.from, old.hold.to, deadline)
	}

	isLeftOver := old.limit.FixedWindow && old.seen.Before(old.at) // no call has named it since it reset
	oldDeadline := old.seen.Add(old.limit.Period)
	if isLeftOver || oldDeadline.Sub(deadline).Abs() > tolerance {
		return hold{}
	}
	for _, part := range old.requests() {
		end := old.endOf(part.last)
		if part.cost == 0 || deadline.Sub(end) > tolerance {
			continue
		}
		h := newHold(part.first, end, deadline)
		extends := h.to.Sub(part.last) > u.limit.Period
		if !extends {
			break
		}
		return h
	}
	return hold{}
}

// hasNewDeadline reports whether a version was last named for an earlier deadline, such as at the same time yesterday.
func (id *identity) hasNewDeadline(u *usage, now time.Time) bool {
	isIdle := now.Sub(u.seen) > u.limit.Period
	if !isIdle {
		return false
	}
	for _, other := range id.usages {
		namedSince := other.group == u.group && other.seen.After(u.seen)
		if !namedSince {
			continue
		}
		other.advance(now)
		if other.used > 0 && u.holdFrom(other, now) != (hold{}) {
			return true
		}
	}
	return false
}
