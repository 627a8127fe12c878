package ratelimit

import (
	"cmp"
	"math"
	"slices"
	"time"
)

const (
	clockSkew    = time.Minute // the most by which periods that were computed from one deadline can disagree about it
	maxDeadlines = 8           // of the versions of a limit; among more, two agree by chance
)

// hasFewDeadlines reports whether the periods of a group can have been computed from deadlines, rather than varying at random.
func (id *identity) hasFewDeadlines(group bucket) bool {
	deadlines := make([]*usage, 0, maxVersions)
	for _, u := range id.usages {
		inUse := u.group == group && u.used > 0
		if inUse && !slices.ContainsFunc(deadlines, func(other *usage) bool { return u.sameDeadline(other, u.seen) }) {
			deadlines = append(deadlines, u)
		}
	}
	return len(deadlines) <= maxDeadlines
}

// sameDeadline reports whether a period that begins at start ends about when that of another version does, from its last use.
func (u *usage) sameDeadline(old *usage, start time.Time) bool {
	apart := old.seen.Add(old.limit.Period).Sub(start.Add(u.limit.Period)).Abs()
	return u.limit.window() && old.version.kind == u.version.kind && apart <= min(u.limit.Period, old.limit.Period, clockSkew)
}

// carryOver charges a new version with the recent requests of another.
func (u *usage) carryOver(old *usage, sameDeadline bool, now time.Time) {
	if u.limit.window() {
		u.carryIntoWindow(old, sameDeadline, now)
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

// carryIntoWindow keeps the dates of the requests. If both periods were computed from one deadline, those that would have counted until
// then keep their end instead.
func (u *usage) carryIntoWindow(old *usage, sameDeadline bool, now time.Time) {
	period := u.limit.Period
	for _, part := range old.requests() {
		date := earlier(part.last, part.first.Add(period/strictTicks)) // the old steps may be longer
		if sameDeadline && u.keepsEnd(old, part, now) {
			date = earlier(part.last.Add(old.limit.Period-period), now)
		}
		if part.cost == 0 || now.Sub(date) >= period {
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

// precision ranks the versions that carry as much into u. One with the same period has the exact dates, and an earlier one with the
// same deadline has the exact end. Of the others, the fullest is used: a copy may have later dates, which a longer period would extend.
func (u *usage) precision(old *usage, sameDeadline bool, now time.Time) int {
	switch {
	case old.memory() == u.memory():
		return 2
	case sameDeadline && u.keepsEnd(old, old.requests()[0], now):
		return 1
	}
	return 0
}

// keepsEnd reports whether some requests of a version with the same deadline would have counted until then.
func (u *usage) keepsEnd(old *usage, part logged, now time.Time) bool {
	shrunk := old.limit.Period - u.limit.Period
	return shrunk > 0 && now.Sub(part.last)-shrunk <= min(u.limit.Period, clockSkew)
}

// isFuller reports whether a version is a better record than another: it has more requests, or they count longer. A copy therefore
// does not replace its original, and the errors of repeated changes do not add up.
func (u *usage) isFuller(other *usage) bool {
	if u.used != other.used || u.used == 0 {
		return u.used > other.used
	}
	return cmp.Or(u.firstEnd().Compare(other.firstEnd()), cmp.Compare(u.memory(), other.memory())) > 0
}

// firstEnd returns when the oldest request stops counting. The usage must not be zero.
func (u *usage) firstEnd() time.Time { return u.requests()[0].last.Add(u.memory()) }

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
