package ratelimit

import (
	"cmp"
	"iter"
	"slices"
	"time"
)

// A limit whose numbers change has a usage for each version, and all are charged together. The rules are those of lookup.lua and
// state.lua.

const maxVersions = 16 // of one limit, beside its fullest

// usage returns the current usage of a limit, which it adds if necessary.
func (id *identity) usage(l Limit, b bucket, now time.Time) *usage {
	group := b.group()
	var initial float64
	u := id.find(group, b)
	if u == nil && b.slot == noName {
		group, initial = id.unnamedGroup(b, now)
		u = id.find(group, b)
	}
	if u == nil || id.hasNewDeadline(u, now) {
		return id.add(id.newVersion(group, l, b, initial, now))
	}
	u.advance(now)
	return u
}

// newVersion returns the usage of a new version of a limit: an initial use, or the most that another version carries over.
func (id *identity) newVersion(group bucket, l Limit, b bucket, initial float64, now time.Time) usage {
	for _, old := range id.usages {
		old.advance(now)
	}
	blank := usage{group: group, version: b, limit: l, at: now, seen: now}
	fullest := blank
	fullest.chargeUpTo(blank.capacity(), initial, now)
	var source *usage
	var share shareEstimate
	for _, old := range id.usages {
		if old.group != group {
			continue
		}
		if old.share.counted.After(share.counted) {
			share = old.share
		}
		if old.used == 0 {
			continue
		}
		carried := blank
		carried.hold = blank.holdFrom(old, now)
		carried.carryOver(old, now)
		winsTie := source != nil && carried.used == fullest.used && isBetterCopy(&carried, old, &fullest, source)
		if carried.used > fullest.used || winsTie {
			fullest = carried
			source = old
		}
	}
	fullest.share = share
	fullest.advance(now)
	return fullest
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
	if inUse < len(id.usages) {
		id.removeObsolete(named, now)
	}
	for _, u := range named {
		if u.limit.FixedWindow { // a full one records no further requests, so it must not displace a later window
			u.seen = u.at
		}
	}
}

func (id *identity) removeObsolete(named []*usage, now time.Time) {
	for _, u := range id.usages {
		u.advance(now)
	}
	var obsolete []*usage
	for i, u := range id.usages {
		affected := u.used == 0 || indexOfGroup(named, u) >= 0
		if affected && !id.needs(i, slices.Contains(named, u), now) {
			obsolete = append(obsolete, u)
		}
	}
	id.usages = slices.DeleteFunc(id.usages, func(u *usage) bool { return slices.Contains(obsolete, u) })
}

// needs reports whether a usage must be kept. While a version with a longer memory is in use, that memory applies, because
// its use would otherwise be carried over again.
func (id *identity) needs(index int, isNamed bool, now time.Time) bool {
	u := id.usages[index]
	idle := now.Sub(u.seen)
	isHeld := u.hold.to.After(now)
	needed := u.used > 0 && (idle <= u.memory() || isHeld)
	newer := 0
	fullest := true
	for i, other := range id.usages {
		if other == u || other.group != u.group {
			continue
		}
		isReplaced := other.version == u.version && i > index
		if isReplaced {
			return false
		}
		fullest = fullest && u.isFuller(other)
		isNewer := cmp.Or(other.seen.Compare(u.seen), cmp.Compare(other.memory(), u.memory()), cmp.Compare(i, index)) > 0
		if isNewer && !isNamed {
			newer++
		}
		outlasts := other.used > 0 && other.memory() > u.memory() && idle <= other.memory()
		needed = needed || outlasts
	}
	hasShare := now.Sub(u.share.counted).Seconds() < horizon(u.limit)
	latest := newer == 0 && (u.used > 0 || hasShare) // an overdrawn bucket outlasts its memory
	return latest || needed && (newer < maxVersions || fullest)
}
