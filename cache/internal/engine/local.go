package engine

import (
	"context"
	"time"

	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/cache/internal/mode"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/barrier"
	"github.com/go-nearside/nearside/internal/servertime"
)

// LocalFor returns the local tier, or nil if a read with ctx must not use it. The caller finds an entry there and
// compares its key, which needs the key's type, and then calls Serves. If observed is set, it passes its hits to
// ObserveHit.
func (e *Engine) LocalFor(ctx context.Context) (tier *local.Tier, observed bool) {
	m := mode.Of(ctx)
	if m == mode.Default && !barrier.Used() {
		return e.rollout.served.Load(), false
	}
	if m.Bypasses() || e.rt.levelOf(ctx, m) != levelOrdinary {
		return nil, false
	}
	return e.rollout.served.Load(), m.Tracked || m.Consistent // the latter is a loader under OpenLocal, which needs the lag limits
}

// ObserveHit is Observe for a local entry.
func (e *Engine) ObserveHit(ctx context.Context, row *Row) {
	a := LocalAnswer(row)
	e.Observe(ctx, e.keys.Of(row), &a, false)
}

// Serves reports whether a local entry is a hit. A consistent read retries the loader instead of accepting a stale
// value; it gets here only if the store is not shared.
func Serves(ctx context.Context, row *Row) bool {
	return row.StaleReason == 0 || !mode.Of(ctx).Consistent
}

// evict invalidates the local copy and the work in flight for a key, and returns its new generation.
func (e *Engine) evict(hash uint64) uint32 {
	if e.copies == nil {
		return e.rt.Generations.Bump(hash)
	}
	return e.copies.Invalidate(hash)
}

// lifetime is the remaining life of a value, on the client's clock.
type lifetime struct {
	from     int64
	ttl      time.Duration
	staleEnd int64 // 0 if it may not be served stale
	degraded bool  // it was loaded without the store, or the store did not accept it
}

// unverifiedSince returns the lifetime of a value that the store last confirmed at an earlier time. Without a live bus,
// it may have been invalidated since, so the limits of localTTL count from then.
func (e *Engine) unverifiedSince(at int64, life lifetime) lifetime {
	if e.rt.Backend.BusState() != store.BusLive {
		life.from, life.ttl = at, life.ttl+time.Duration(life.from-at)
	}
	return life
}

// storeCopy keeps a copy of a value in the local tier, if that holds copies. It returns when that expires, or 0.
func (e *Engine) storeCopy(t *target, row *Row, cost int64, life lifetime) (expires int64) {
	if e.copies == nil {
		return 0
	}
	return e.storeLocal(t, row, cost, life)
}

// storeLocal stores an entry in the local tier, unless its key was invalidated since the work began. It returns
// the entry's expiry.
func (e *Engine) storeLocal(t *target, row *Row, cost int64, life lifetime) (expires int64) {
	if e.ended() {
		return 0
	}
	expires = e.localExpiry(t, life)
	if deps, _ := dependenciesOf(row.Tags); deps != nil && row.StaleReason == 0 {
		expires = max(life.from, min(expires, deps.until))
		if life.staleEnd-int64(e.policy.StaleTTL) > deps.until { // the value has expired when an inner one does
			life.staleEnd = deps.until + int64(e.policy.StaleTTL)
		}
	}
	if e.rt.Backend.BusState() != store.BusLive && !e.policy.FallbackStale {
		life.staleEnd = 0 // its invalidation could be missed
	}
	if expires == life.from && life.staleEnd <= life.from+int64(e.copyMargin()) {
		if row.StaleReason == 0 {
			e.Local.Drop(t.Hash, t.Stamp) // the previous entry must not be served stale
		}
		return 0
	}
	row.Stamp = t.Stamp
	row.SetLifetime(expires, life.staleEnd)
	row.ScheduleRefresh(e.policy.RefreshAfter, life.from+int64(life.ttl))
	e.Local.Put(t.Hash, row, cost)
	return expires
}

// localExpiry returns until when a value may be served without reading the store again.
func (e *Engine) localExpiry(t *target, life lifetime) int64 {
	bus := e.rt.Backend.BusState()
	ttl := e.localTTL(life.ttl, bus, life.degraded)
	if bus == store.BusDisabled && t.Epoch != 0 { // another process may have called InvalidateAll since the epoch was read
		ttl = min(ttl, e.policy.LocalTTL-time.Duration(life.from-e.Validity.Epochs.ReadAt()))
	}
	return life.from + int64(max(0, ttl-e.copyMargin()))
}

// copyMargin keeps a copy from outliving the original (design rule 9).
func (e *Engine) copyMargin() time.Duration {
	if e.copies == nil {
		return 0
	}
	return servertime.Tick
}

// localTTL returns the local lifetime of an entry that the store keeps for ttl. While the bus is down, invalidations
// can be missed, so the entry expires after one heartbeat, or after Config.DegradedTTL if the store has failed too.
func (e *Engine) localTTL(ttl time.Duration, bus store.BusState, degraded bool) time.Duration {
	ttl = min(ttl, max(0, e.policy.LocalTTL))
	switch {
	case bus != store.BusDown:
		return ttl
	case degraded:
		return min(ttl, e.rt.DegradedTTL)
	}
	return min(ttl, e.rt.Heartbeat)
}
