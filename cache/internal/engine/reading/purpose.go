package reading

import "github.com/go-nearside/nearside/cache/internal/engine/base"

// Purpose is the kind of a read, which decides its steps. Only reads with the same purpose share a flight.
type Purpose uint8

const (
	// Ordinary is a read through the store.
	Ordinary Purpose = iota
	// Trial is Ordinary for a caller that needs the source's value anyway, and only wants to know what is cached.
	Trial
	// background is a refresh, or another read for which no caller waits.
	background

	// The remaining purposes are uncached: they skip both tiers, and accept only a load that began at Plan.LoadedAfter or
	// later. Unlike under Bypass, the load is shared and counts toward Config.MaxLoads.

	// Direct is a read that must see the latest write, as when an index has found a mismatch.
	Direct
	// barred is a read with base.LevelSource. The reads of its loader inherit that level.
	barred
	// Shadow is the load that follows a Trial.
	Shadow
	// Off is a read of a cache that is switched off.
	Off

	// forAudit is added to the purpose of a read by the loader of an audit. That loader may lack a caller's context, so
	// what it loads is neither stored nor shared with callers.
	forAudit Purpose = 1 << 7
)

// is reports whether p is one of some purposes, with or without forAudit.
func (p Purpose) is(purposes ...Purpose) bool {
	for _, other := range purposes {
		if p&^forAudit == other {
			return true
		}
	}
	return false
}

// readsStore reports whether the read looks for an entry in the store.
func (p Purpose) readsStore() bool { return p.is(Ordinary, Trial, background) }

// storesLoads reports whether the read takes leases, and whether what it loads replaces the entries in both tiers.
func (p Purpose) storesLoads() bool { return p == Ordinary || p == Trial || p == background }

// awaitsLeases reports whether the load of another process is of use to the read.
func (p Purpose) awaitsLeases() bool { return p == Ordinary }

// acceptsStale reports whether a stale value is of use to the read.
func (p Purpose) acceptsStale() bool { return p == Ordinary }

// usesTiers reports whether the read belongs to a cache whose tiers are in use.
func (p Purpose) usesTiers() bool { return !p.is(Shadow, Off) }

// needsPrimary reports whether the loader must not read a replica. Switching a cache off must not move all its reads
// to the primary.
func (p Purpose) needsPrimary() bool { return p.is(Direct, barred) }

// skipsCodec reports whether a loaded value goes to the callers as it is. The codec or a hook may be the reason that
// the cache is not on.
func (p Purpose) skipsCodec(rollout base.Rollout) bool {
	if p.is(Direct, barred) {
		return rollout != base.RolloutOn
	}
	return p.is(Off)
}

// countsHits reports whether a hit counts as a request.
func (p Purpose) countsHits() bool { return p != background }

// repeatsRequest reports whether its keys have already been counted as requests.
func (p Purpose) repeatsRequest() bool { return p.is(Shadow) }

// countsJoinOnArrival reports whether a key counts as joined as soon as it waits for another caller's flight.
func (p Purpose) countsJoinOnArrival() bool { return !p.is(Shadow, Off) }

// countsJoinOnAnswer reports whether it counts only once it accepts the answer, because most such callers first wait
// for a load that they cannot use.
func (p Purpose) countsJoinOnAnswer() bool { return p.is(Off) }

// why returns the reason for every load with this purpose, or "" if that depends on the store's answer.
func (p Purpose) why() base.Why {
	switch {
	case p.is(background):
		return base.WhyRefresh
	case p.is(Direct, barred):
		return base.WhyDirect
	case p.is(Shadow):
		return base.WhyShadow
	case p.is(Off):
		return base.WhyOff
	}
	return ""
}
