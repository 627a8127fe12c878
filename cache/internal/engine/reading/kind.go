package reading

import "github.com/go-nearside/nearside/cache/internal/engine/base"

// Kind is the purpose of a read, which decides its steps. Only reads of the same kind share a flight.
type Kind uint8

const (
	// Ordinary is a read through the store.
	Ordinary Kind = iota
	// Trial is Ordinary for a caller that needs the source's value anyway, and only wants to know what is cached.
	Trial
	// background is a refresh, or another read for which no caller waits.
	background

	// The remaining kinds are uncached: they skip both tiers, and accept only a load that began at Plan.LoadedAfter or
	// later. Unlike under Bypass, the load is shared and counts toward Config.MaxLoads.

	// Direct is a read that must see the latest write, as when an index has found a mismatch.
	Direct
	// barred is a read with base.LevelSource. The reads of its loader inherit that level.
	barred
	// Shadow is the load that follows a Trial.
	Shadow
	// Off is a read of a cache that is switched off.
	Off

	// forAudit is added to the kind of a read by the loader of an audit. That loader may lack a caller's context, so
	// what it loads is neither stored nor shared with callers.
	forAudit Kind = 1 << 7
)

// is reports whether k is one of some kinds, with or without forAudit.
func (k Kind) is(kinds ...Kind) bool {
	for _, other := range kinds {
		if k&^forAudit == other {
			return true
		}
	}
	return false
}

// readsStore reports whether the read looks for an entry in the store.
func (k Kind) readsStore() bool { return k.is(Ordinary, Trial, background) }

// storesLoads reports whether the read takes leases, and whether what it loads replaces the entries in both tiers.
func (k Kind) storesLoads() bool { return k == Ordinary || k == Trial || k == background }

// awaitsLeases reports whether the load of another process is of use to the read.
func (k Kind) awaitsLeases() bool { return k == Ordinary }

// acceptsStale reports whether a stale value is of use to the read.
func (k Kind) acceptsStale() bool { return k == Ordinary }

// usesTiers reports whether the read belongs to a cache whose tiers are in use.
func (k Kind) usesTiers() bool { return !k.is(Shadow, Off) }

// needsPrimary reports whether the loader must not read a replica. Switching a cache off must not move all its reads
// to the primary.
func (k Kind) needsPrimary() bool { return k.is(Direct, barred) }

// skipsCodec reports whether a loaded value goes to the callers as it is. The codec or a hook may be the reason that
// the cache is not on.
func (k Kind) skipsCodec(rollout base.Rollout) bool {
	if k.is(Direct, barred) {
		return rollout != base.RolloutOn
	}
	return k.is(Off)
}

// countsHits reports whether a hit counts as a request.
func (k Kind) countsHits() bool { return k != background }

// repeatsRequest reports whether its keys have already been counted as requests.
func (k Kind) repeatsRequest() bool { return k.is(Shadow) }

// countsJoinOnArrival reports whether a key counts as joined as soon as it waits for another caller's flight.
func (k Kind) countsJoinOnArrival() bool { return !k.is(Shadow, Off) }

// countsJoinOnAnswer reports whether it counts only once it accepts the answer, because most such callers first wait
// for a load that they cannot use.
func (k Kind) countsJoinOnAnswer() bool { return k.is(Off) }

// why returns the reason for every load of this kind, or "" if that depends on the store's answer.
func (k Kind) why() base.Why {
	switch {
	case k.is(background):
		return base.WhyRefresh
	case k.is(Direct, barred):
		return base.WhyDirect
	case k.is(Shadow):
		return base.WhyShadow
	case k.is(Off):
		return base.WhyOff
	}
	return ""
}
