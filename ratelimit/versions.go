package ratelimit

import (
	"iter"
	"math"
	"slices"
	"time"
)

// A limit whose numbers change has a usage for each version, and all are charged together. The rules are those of lookup.lua and
// state.lua.

const (
	maxVersions = 16          // of one limit, beside its fullest
	clockSkew   = time.Minute // between periods that were computed from one deadline
)

// usage returns the current usage of a limit, which it adds if necessary.
func (id *identity) usage(l Limit, b bucket, now time.Time) *usage {
	group := b.group()
	var initial float64
	u := id.find(group, b)
	if u == nil && b.slot == noName {
		group, initial = id.unnamedGroup(b, now)
		u = id.find(group, b)
	}
	if u != nil {
		u.advance(now)
		return u
	}

	blank := usage{group: group, version: b, limit: l, at: now, seen: now}
	fullest := blank
	fullest.chargeUpTo(blank.capacity(), initial, now)
	var share shareEstimate
	for _, old := range id.usages {
		if old.group != group {
			continue
		}
		old.advance(now)
		carried := blank
		carried.carryOver(old, now)
		lastsLonger := carried.used == fullest.used && carried.at.After(fullest.at)
		if carried.used > fullest.used || lastsLonger {
			fullest = carried
		}
		if old.share.counted.After(share.counted) {
			share = old.share
		}
	}
	fullest.share = share
	fullest.advance(now)
	return id.add(fullest)
}

// unnamedGroup returns the group of a new unnamed limit, and its initial use. Many of one kind are one limit with changing
// numbers, so further ones share a group, which starts with their total.
func (id *identity) unnamedGroup(b bucket, now time.Time) (group bucket, initial float64) {
	shared := sharedGroup(b)
	separate := 0
	for _, u := range id.usages {
		u.advance(now)
		switch {
		case u.used == 0:
		case u.group == shared:
			return shared, 0
		case u.group == u.version && sharedGroup(u.version) == shared:
			separate++
			initial += u.used
		}
	}
	if separate < maxUnnamed {
		return b, 0
	}
	return shared, initial
}

// sharedGroup returns the group for the unnamed limits of one kind, or of one calendar period.
func sharedGroup(b bucket) bucket {
	if b.kind == kindCalendar {
		return bucket{slot: noName, kind: b.kind, n: b.n, u: b.u}
	}
	return bucket{slot: noName, kind: b.kind}
}

// carryOver charges a new version with the recent requests of another.
func (u *usage) carryOver(old *usage, now time.Time) {
	period := u.limit.Period
	for _, part := range old.requests() {
		if !u.limit.window() {
			room := u.capacity()
			if u.memory() < old.memory() {
				room -= refill(u.limit, now.Sub(part.last))
			}
			u.chargeUpTo(room, part.cost, now)
			continue
		}

		date := part.last
		dateForSameEnd := date.Add(old.limit.Period - period)
		sameDeadline := old.limit.window() && now.Sub(dateForSameEnd).Abs() <= min(period, clockSkew)
		if sameDeadline && dateForSameEnd.After(date) {
			date = slices.MinFunc([]time.Time{dateForSameEnd, now}, time.Time.Compare)
		}
		if part.cost == 0 || now.Sub(date) >= period {
			continue
		}
		u.chargeUpTo(u.capacity(), math.Ceil(part.cost-rounding), date)
		if date.Before(u.at) {
			u.at = date
		}
	}
}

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

func indexOfGroup(named []*usage, u *usage) int {
	return slices.IndexFunc(named, func(n *usage) bool { return n.group == u.group })
}

// versionsOf returns every version of some usages, each with the index of the one that it belongs to.
func (id *identity) versionsOf(named []*usage, now time.Time) iter.Seq2[int, *usage] {
	return func(yield func(int, *usage) bool) {
		for _, u := range id.usages {
			i := indexOfGroup(named, u)
			if i < 0 {
				continue
			}
			if u != named[i] {
				u.advance(now)
			}
			if !yield(i, u) {
				return
			}
		}
	}
}

// finish ends a call that has named some usages. If it has changed any, those that are no longer needed are removed.
func (id *identity) finish(named []*usage, now time.Time) {
	if !id.changed {
		return
	}
	id.changed = false
	inUse := 0
	for _, u := range named {
		u.seen = now
		if u.used > 0 {
			inUse++
		}
	}
	if inUse == len(id.usages) {
		return
	}

	for _, u := range id.usages {
		u.advance(now)
	}
	var obsolete []*usage
	for i, u := range id.usages {
		affected := u.used == 0 || indexOfGroup(named, u) >= 0
		if affected && !id.needs(i, now) {
			obsolete = append(obsolete, u)
		}
	}
	id.usages = slices.DeleteFunc(id.usages, func(u *usage) bool { return slices.Contains(obsolete, u) })
}

// needs reports whether a usage must be kept. While a version with a longer memory is in use, that memory applies, because
// its use would otherwise be carried over again.
func (id *identity) needs(index int, now time.Time) bool {
	u := id.usages[index]
	idle := now.Sub(u.seen)
	needed := u.used > 0 && idle <= u.memory()
	newer := 0
	fullest := true
	for i, other := range id.usages {
		if other == u || other.group != u.group {
			continue
		}
		fullest = fullest && u.used > other.used
		if other.seen.After(u.seen) || other.seen.Equal(u.seen) && i > index {
			newer++
		}
		outlasts := other.used > 0 && other.memory() > u.memory() && idle <= other.memory()
		needed = needed || outlasts
	}
	hasShare := now.Sub(u.share.counted).Seconds() < horizon(u.limit)
	latest := newer == 0 && (u.used > 0 || hasShare) // an overdrawn bucket outlasts its memory
	return latest || needed && (newer < maxVersions || fullest)
}
