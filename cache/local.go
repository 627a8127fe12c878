package cache

import (
	"context"
	"math"
	"time"

	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/cache/internal/mode"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/servertime"
)

// This file decides what the local tier stores, and for how long. The tier itself is package local.

// evict invalidates a key in this process, and returns its new generation.
func (c *Cache[K, V]) evict(hash uint64) uint32 {
	if c.local == nil {
		return c.client.generations.Bump(hash)
	}
	return c.local.Invalidate(hash)
}

func (c *Cache[K, V]) evictEncoded(key string) { c.evict(c.keys.HashEncoded(key)) }

// retriesStale reports whether a read must ignore a local entry that is being served stale. With Redis,
// consistent reads skip the local tier and so retry the loader; this does the same for OpenLocal.
func retriesStale[K comparable, V any](ctx context.Context, e *local.Entry[K, V]) bool {
	return e.StaleReason != 0 && mode.Of(ctx).Consistent
}

// absence is how a caller learns that there is no such row.
func absence(negative bool) error {
	if negative {
		return ErrNotFound
	}
	return nil
}

// storeLocal puts an entry into the local tier for at most ttl from now on, unless an invalidation
// came in between. It may be served stale until end. older reports that a higher version is stored.
func (c *Cache[K, V]) storeLocal(f *flight[K, V], e *local.Entry[K, V], now int64, ttl time.Duration, end, cost int64) (kept, older bool) {
	if c.local == nil || c.ended() {
		return false, false
	}
	if f.expires != 0 && e.StaleReason == 0 {
		ttl = min(ttl, time.Duration(f.expires-now))
	}
	margin := servertime.Tick // so that the entry never outlives its copy in Redis
	if c.client.Local() {
		margin = 0
	}
	redisEnd := now + int64(ttl)
	bus := c.client.link.BusState()
	ttl = c.localTTL(ttl, bus, f.withoutRedis)
	if bus == store.BusDisabled && f.Epoch != 0 { // an InvalidateAll elsewhere may have been made since the epoch was read
		ttl = min(ttl, c.policy.LocalTTL-time.Duration(now-c.validity.Epochs.ReadAt()))
	}
	if bus != store.BusLive && c.policy.Fallback != FallbackStale {
		end = 0 // nobody tells what others invalidate, so nothing local is served stale
	}
	if !c.validity.Fresh(f.Stamp, f.hash) && f.leased == nil {
		c.stats.localOvertaken.Add(1)
		return false, false
	}
	if ttl = max(0, ttl-margin); ttl == 0 && end <= now+int64(margin) {
		if e.StaleReason == 0 {
			c.local.Drop(f.hash) // what is not kept leaves nothing older behind
		}
		return false, false
	}
	e.Key, e.Stamp, e.Expires = f.key, f.Stamp, now+int64(ttl)
	e.StaleTicks = uint32(min(math.MaxUint32, max(0, end-e.Expires)/int64(servertime.Tick)))
	if !e.Negative && e.StaleReason == 0 {
		e.Refresh = c.refreshes.share(e.Loaded, redisEnd, e.Expires)
	}
	kept, older = c.putNewest(f, e, cost, now)
	switch {
	case kept:
		c.stats.localFills.Add(1)
	case older:
		c.stats.localOvertaken.Add(1)
	default:
		c.stats.localRejected.Add(1)
	}
	return kept, older
}

// putNewest puts an entry into the local tier, unless a higher version is stored.
func (c *Cache[K, V]) putNewest(f *flight[K, V], e *local.Entry[K, V], cost, now int64) (kept, older bool) {
	var version uint64
	if !e.Negative {
		version = c.version(e.Value)
	}
	if version == 0 && f.leased == nil {
		return c.local.Put(f.hash, e, cost), false
	}
	for {
		last := c.local.Last(f.hash)
		if version != 0 && last != nil && last.Key == e.Key && c.protected(last, now) && c.version(last.Value) > version { // the hook runs without a lock
			return false, true
		}
		if kept, changed := c.local.Replace(f.hash, last, e, cost, f.leased); !changed {
			return kept, false
		}
	}
}

// protected reports whether a local entry's version prevents its replacement by a lower one. A copy is
// protected even after an invalidation, because the next read goes to Redis anyway. The only copy is
// protected until it is invalidated, like an entry in Redis.
func (c *Cache[K, V]) protected(e *local.Entry[K, V], now int64) bool {
	return e.End() > now && (!c.client.Local() || c.local.Current(e) && (e.Tags == nil || e.Tags.Valid()))
}

// localTTL returns the local lifetime of an entry that Redis keeps for ttl. While the bus is down,
// invalidations can be missed, so the entry expires after one heartbeat, or after Config.DegradedTTL if
// Redis is unavailable too.
func (c *Cache[K, V]) localTTL(ttl time.Duration, bus store.BusState, withoutRedis bool) time.Duration {
	if c.client.Local() {
		return ttl
	}
	ttl = min(ttl, max(0, c.policy.LocalTTL))
	switch {
	case bus != store.BusDown:
	case withoutRedis:
		ttl = min(ttl, c.client.config.DegradedTTL)
	default:
		ttl = min(ttl, c.client.config.Heartbeat)
	}
	return ttl
}
