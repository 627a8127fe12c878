package tiers

import (
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/servertime"
)

// Lifetime is the remaining life of a value.
type Lifetime struct {
	From     servertime.Client
	TTL      time.Duration
	StaleEnd servertime.Client // 0 if it may not be served stale
	Degraded bool              // it was loaded without the store, or the store did not accept it
}

// End returns when the value stops being fresh.
func (l Lifetime) End() servertime.Client { return l.From.Add(l.TTL) }

// FillLifetime returns the lifetime of a value that was sent to the store at now.
func FillLifetime(fill *store.Fill, now servertime.Client) Lifetime {
	life := Lifetime{From: now, TTL: fill.TTL, StaleEnd: fill.StaleEnd(now)}
	if fill.Expires != 0 {
		life.TTL = min(life.TTL, fill.Expires.Sub(now))
	}
	return life
}

// UnverifiedSince returns the lifetime of a value that the store last confirmed at an earlier time. Without a live bus,
// it may have been invalidated since, so the limits of LocalTTL count from then.
func (t *Tiers) UnverifiedSince(at servertime.Client, life Lifetime) Lifetime {
	if t.BusState() != store.BusLive {
		life.TTL += life.From.Sub(at)
		life.From = at
	}
	return life
}

// Evict invalidates the local copy and the work in flight for a key, and returns its new generation.
func (t *Tiers) Evict(hash uint64) uint32 { return t.evict(hash, nil) }

// EvictFor is Evict for a step of a write, which it does not stop.
func (t *Tiers) EvictFor(write *Item) uint32 { return t.evict(write.Hash, write) }

func (t *Tiers) evict(hash uint64, except *Item) uint32 {
	if successor := t.successor(); successor != nil {
		return successor.evict(hash, except)
	}
	if t.HoldsOriginals() {
		t.writes.stop(hash, except) // first, so that a write is either stopped or has stored what is invalidated below
	}
	if t.Kind.KeepsCopies {
		return t.Local.Invalidate(hash)
	}
	return t.Client.Generations.Bump(hash)
}

// StoreCopy keeps a copy of a value in the local tier, if that holds copies. It returns when that expires, or 0.
func (t *Tiers) StoreCopy(item *Item, row *base.Row, cost int64, life Lifetime) (expires servertime.Client) {
	if !t.Kind.KeepsCopies {
		return 0
	}
	return t.StoreLocal(item, row, cost, life)
}

// derived is implemented by the tags of a row that was built from the entries of other caches.
type derived interface {
	// Until returns when the first of those expires locally.
	Until() servertime.Client
	// EndsWithInner reports whether the value must not be served stale after that.
	EndsWithInner() bool
}

// StoreLocal stores an entry in the local tier, unless its key was invalidated since the work began. It returns
// the entry's expiry, or 0 if its life is too short.
func (t *Tiers) StoreLocal(item *Item, row *base.Row, cost int64, life Lifetime) (expires servertime.Client) {
	if t.Ended() {
		return 0
	}
	fresh := row.StaleReason == 0
	expires = t.LocalExpiry(item, life)
	staleEnd := life.StaleEnd

	inner, isDerived := row.Tags.(derived)
	switch {
	case isDerived && inner.EndsWithInner():
		expires = max(life.From, min(expires, inner.Until()))
		staleEnd = min(staleEnd, inner.Until())
	case isDerived && fresh: // the value has expired when an inner one does
		expires = max(life.From, min(expires, inner.Until()))
		if staleEnd.Add(-t.Policy.StaleTTL) > inner.Until() {
			staleEnd = inner.Until().Add(t.Policy.StaleTTL)
		}
	}
	if t.BusState() != store.BusLive && !t.Policy.FallbackStale {
		staleEnd = 0 // its invalidation could be missed
	}

	neverServed := expires == life.From && staleEnd <= life.From.Add(t.copyMargin())
	if neverServed {
		if fresh {
			t.Local.Drop(item.Hash, item.Stamp) // the previous entry must not be served stale
		}
		return 0
	}

	row.Stamp = item.Stamp
	row.SetLifetime(expires, staleEnd)
	row.ScheduleRefresh(t.Policy.RefreshAfter, life.End())
	if row.Original {
		t.putOriginal(item, row, cost)
	} else {
		t.Local.Put(item.Hash, row, cost)
	}
	return expires
}

// LocalExpiry returns until when a value may be served without reading the store again.
func (t *Tiers) LocalExpiry(item *Item, life Lifetime) servertime.Client {
	bus := t.BusState()
	ttl := t.LocalTTL(life.TTL, bus, life.Degraded)
	if bus == store.BusDisabled && item.Epoch != 0 { // another process may have called InvalidateAll since the epoch was read
		epochAge := life.From.Sub(t.Validity.Epochs.ReadAt())
		ttl = min(ttl, t.Policy.LocalTTL-epochAge)
	}
	return life.From.Add(max(0, ttl-t.copyMargin()))
}

// copyMargin keeps a copy from outliving the original (design rule 9).
func (t *Tiers) copyMargin() time.Duration {
	if t.Kind.KeepsCopies {
		return servertime.Tick
	}
	return 0
}

// LocalTTL returns the local lifetime of an entry that the store keeps for ttl. While the bus is down, invalidations
// can be missed, so the entry expires after one heartbeat, or after Config.DegradedTTL if the store has failed too.
func (t *Tiers) LocalTTL(ttl time.Duration, bus store.BusState, degraded bool) time.Duration {
	ttl = min(ttl, max(0, t.Policy.LocalTTL))
	switch {
	case bus != store.BusDown:
		return ttl
	case degraded:
		return min(ttl, t.Client.DegradedTTL)
	}
	return min(ttl, t.Client.Heartbeat)
}

// LagLimit returns the expiry of an encoded entry if Policy.ReplicaLag may have limited it, and otherwise 0. Frames
// do not record that, but only such an entry or one with a short TTL has so brief a life.
func (t *Tiers) LagLimit(loaded, expires servertime.Client) servertime.Client {
	if !t.Kind.LimitsLag {
		return 0
	}
	lag := t.Policy.ReplicaLag
	brief := expires.Sub(loaded) <= lag+t.Policy.LoadTimeout
	if brief && expires.Sub(t.Now()) <= lag {
		return max(1, expires)
	}
	return 0
}

// LagLimitOf is LagLimit for an entry that the store has returned. It also recognizes a value that was stored without a lease from
// before its query, which is the only written one with a life of Config.DegradedTTL, unless the TTL is as short.
func (t *Tiers) LagLimitOf(found *store.Lookup) servertime.Client {
	loaded := found.Loaded()
	expires := found.ServerTime.Now.Add(found.TTL())
	inTransit := 2 * t.Client.WriteBudget
	brief := expires.Sub(loaded) <= t.Client.DegradedTTL+inTransit
	if brief && found.Written() && !t.Kind.OnlyCopies {
		return max(1, expires)
	}
	return t.LagLimit(loaded, expires)
}
