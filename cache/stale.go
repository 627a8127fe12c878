package cache

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/cache/internal/validity"
)

// Stale-if-error serves an expired value for at most StaleTTL when the loader fails. The value comes from
// Redis, which retains it for that long, or from the local tier, which retains it while there is room.
//
// An invalidated value is never served stale: Redis has deleted it, and its local entry is marked.

// staleReasons are the reasons of entries, by their index.
var staleReasons = [...]Why{WhyHit, WhyFailed, WhyTimeout, WhyOverloaded, WhySlow, WhyRedis}

// whyFailed says why the loader gave no answer.
func whyFailed(err error) Why {
	switch {
	case errors.Is(err, ErrOverloaded):
		return WhyOverloaded
	case errors.Is(err, context.DeadlineExceeded):
		return WhyTimeout
	}
	return WhyFailed
}

// minSlowLoad is the shortest time after which a canceled load counts as evidence of a slow source.
const minSlowLoad = 100 * time.Millisecond

// abandonedEarly reports whether all callers left a load before it had taken unusually long. Its failure says
// nothing about the source, so later callers must not be served stale values because of it. A second such load in a
// row does count, because callers with short deadlines never wait longer.
func (c *Cache[K, V]) abandonedEarly(l *loadGroup, began int64, err error) bool {
	if err == nil && c.abandoned.Load() {
		c.abandoned.Store(false)
	}
	if err == nil || l.ctx.Err() == nil {
		return false
	}
	return !c.abandoned.Swap(true) && c.client.clock.Now()-began < max(int64(minSlowLoad), 2*c.loadTime.nanos.Load())
}

// staleEnd is when what is filled now may no longer be served stale; 0 if it never may.
func staleEnd(now int64, f *store.FrameWrite) int64 {
	if f.Stale == 0 {
		return 0
	}
	return now + int64(f.TTL+f.Stale)
}

// redisEnd is when what was read may no longer be served stale, on the client's clock; 0 if that is
// not known.
func (c *Cache[K, V]) redisEnd(r *store.Lookup) int64 {
	if c.policy.StaleTTL == Off || !r.ServerTime.Known {
		return 0
	}
	expires := min(r.Frame.Expires, r.Frame.FreshUntil+c.policy.StaleTTL.Microseconds()) // the process that wrote it may keep it longer
	return r.ServerTime.Now + (expires-r.ServerTime.Latest)*int64(time.Microsecond)
}

// serveStale returns the last value of a key in the place of an answer that cannot be had, and
// keeps it for RetryAfter.
func (c *Cache[K, V]) serveStale(a *attempt[K, V], why Why) (stale answer[V], ok bool) {
	if c.policy.StaleTTL == Off || a.why == whyRefresh || a.need.direct || c.superseded(a.flight) {
		return stale, false
	}
	now, unverified := c.client.clock.Now(), false
	if a.staleReading != nil && a.need.acceptsOrigin(a.staleReading.Frame.Origin()) && c.validity.Fresh(a.Stamp, a.hash) {
		stale, ok = c.staleFromRedis(a.flight, a.staleReading, now)
	}
	// Without a live bus, the local copy may have been invalidated, so Redis takes precedence.
	if bus := c.client.link.BusState(); c.local != nil && a.need.since == 0 && (bus == store.BusLive || a.withoutRedis()) {
		last := c.local.Stale(a.hash, a.key, c.policy.Fallback == FallbackStale && bus == store.BusDown)
		if last != nil && a.need.acceptsOrigin(last.Origin) && (!ok || last.Loaded > stale.loaded) {
			stale = answer[V]{value: last.Value, tier: TierLocal, origin: last.Origin, loaded: last.Loaded, end: last.End(), tags: last.Tags, tagSequence: a.Tags.Sequence}
			ok, unverified = true, !c.local.Current(last)
		}
	}
	if !ok {
		return stale, false
	}
	stale.why, stale.stale = why, true
	reason := slices.Index(staleReasons[:], why)
	if !a.completed.Load() {
		c.stats.stale[reason].Add(1)
		c.recordAge(&stale)
	}
	if why != WhySlow && !unverified && c.local != nil { // a slow load continues, and serving a value does not verify it
		e := &local.Entry[K, V]{Value: stale.value, Loaded: stale.loaded, StaleReason: uint8(reason), Tags: stale.tags, Origin: stale.origin}
		var cost int64
		if stale.tier == TierRedis {
			cost = c.cost(a.flight, e, &a.staleReading.Frame)
		} else if cost = c.local.Cost(a.hash); cost == 0 { // callers have this value, so it cannot be measured again
			return stale, true
		}
		c.storeLocal(a.flight, e, now, min(c.retryAfter, time.Duration(stale.end-now)), stale.end, cost)
	}
	return stale, true
}

// staleFromRedis returns a value that Redis holds past its TTL.
func (c *Cache[K, V]) staleFromRedis(f *flight[K, V], r *store.Lookup, now int64) (last answer[V], ok bool) {
	if !r.ServerTime.Known { // a script has told the server's time since
		r.ServerTime = c.client.clock.Reading()
	}
	end := c.redisEnd(r)
	if end <= now {
		return last, false
	}
	last, verdict, err := c.verify(f.key, &r.Frame, &f.Snapshot)
	if err != nil {
		c.stats.decodeErrors.Add(1)
	}
	last.loaded, last.end = r.ServerTime.Local(r.Frame.LoadedAt), end
	return last, verdict == validity.Valid
}

// completeStale lets flights that wait for a load go on with the values that can be served stale.
func (c *Cache[K, V]) completeStale(attempts []*attempt[K, V]) {
	for _, a := range attempts {
		if a.completed.Load() {
			continue
		}
		if stale, ok := c.serveStale(a, WhySlow); ok {
			c.complete(a.flight, stale, false)
		}
	}
}

// serveStaleAfterSoftTimeout calls completeStale after SoftTimeout, beside a loader that runs. The
// load then continues even if its callers leave, until stop is called.
func (c *Cache[K, V]) serveStaleAfterSoftTimeout(l *loadGroup, attempts []*attempt[K, V]) (stop func()) {
	if c.policy.SoftTimeout == Off {
		return func() {}
	}
	var mu sync.Mutex
	stopped, joined := false, false // guarded by mu
	timer := time.AfterFunc(c.policy.SoftTimeout, func() {
		c.client.work.Go(func() {
			mu.Lock()
			defer mu.Unlock()
			if joined = !stopped && l.join(); joined {
				c.completeStale(attempts)
			}
		})
	})
	return func() {
		timer.Stop()
		mu.Lock()
		defer mu.Unlock()
		if stopped = true; joined {
			l.leave()
		}
	}
}
