package ratelimit

import (
	"cmp"
	"math"
	"slices"
	"time"
)

// carryOver charges a new version with the recent requests of another.
func (u *usage) carryOver(old *usage, now time.Time) {
	if u.limit.window() {
		u.carryIntoWindow(old, now)
		return
	}
	for _, part := range old.requests() {
		room := u.capacity()
		if u.memory() < old.memory() {
			room -= refill(u.limit, now.Sub(part.last))
		}
		u.chargeUpTo(room, part.cost, now)
	}
}

// carryIntoWindow keeps the dates of the requests.
func (u *usage) carryIntoWindow(old *usage, now time.Time) {
	period := u.limit.Period
	for _, part := range old.requests() {
		date := earlier(part.last, part.first.Add(period/strictTicks)) // the old steps may be longer
		if part.cost == 0 || !u.endOf(date).After(now) {
			continue
		}
		cost := math.Ceil(part.cost - rounding)
		u.used += cost
		if u.limit.StrictWindow {
			u.log = append(u.log, logged{part.first, date, cost})
		}
		u.set(min(u.used, u.capacity()), earlier(u.at, date))
	}
}

func earlier(a, b time.Time) time.Time { return slices.MinFunc([]time.Time{a, b}, time.Time.Compare) }

// isBetterCopy reports whether the copy a is better than b, which has as much use, given their sources. One with a hold keeps its
// deadline, and one from the same period has the exact dates. Otherwise the fullest source is used: the others may be copies with later
// dates, which a longer period would extend.
func isBetterCopy(a, aSource, b, bSource *usage) bool {
	aHeld, bHeld := a.hold != hold{}, b.hold != hold{}
	if aHeld != bHeld {
		return aHeld
	}
	aExact, bExact := aSource.memory() == a.memory(), bSource.memory() == b.memory()
	if aExact != bExact {
		return aExact
	}
	return aSource.isFuller(bSource)
}

// isFuller reports whether a version is a better record than another: it has more requests, or they count longer. A copy therefore
// does not replace its original, which would add an error with each change.
func (u *usage) isFuller(other *usage) bool {
	if u.used != other.used || u.used == 0 {
		return u.used > other.used
	}
	return cmp.Or(u.firstEnd().Compare(other.firstEnd()), cmp.Compare(u.memory(), other.memory())) > 0
}

// firstEnd returns when the oldest request stops counting. The usage must not be zero.
func (u *usage) firstEnd() time.Time { return u.endOf(u.requests()[0].last) }

// requests returns the use that counts, oldest first. That of a fixed window is dated at its start, and that of a bucket at its last call.
func (u *usage) requests() []logged {
	switch {
	case u.limit.StrictWindow:
		return u.log
	case u.limit.FixedWindow:
		return []logged{{u.at, u.at, u.used}}
	}
	return []logged{{u.seen, u.seen, u.used}}
}
