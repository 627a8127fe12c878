package cache

import (
	"math"
	"time"

	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/cache/internal/remote"
	"github.com/go-nearside/nearside/internal/servertime"
)

// What may go into the local tier, and for how long. The tier itself is package local.

// absence is how a caller learns that there is no such row.
func absence(negative bool) error {
	if negative {
		return ErrNotFound
	}
	return nil
}

// storeLocal puts an entry into the local tier for at most ttl from now on, unless an invalidation
// came in between. Until end it may be served stale.
func (c *Cache[K, V]) storeLocal(f *flight[K, V], e *local.Entry[K, V], now int64, ttl time.Duration, end int64, size int) (kept, older bool) {
	if c.local == nil || c.ended() {
		return false, false
	}
	if f.expires != 0 && e.StaleReason == 0 {
		ttl = min(ttl, time.Duration(f.expires-now))
	}
	// An entry expires one tick early, as a margin against outliving its copy in Redis.
	redisEnd := now + int64(ttl)
	bus := c.client.link.BusState()
	ttl = c.localTTL(ttl, bus, f.withoutRedis)
	if bus == remote.BusDisabled && f.Epoch != 0 { // an InvalidateAll elsewhere may have been made since the epoch was read
		ttl = min(ttl, c.policy.LocalTTL-time.Duration(now-c.validity.Epochs.ReadAt()))
	}
	if bus != remote.BusLive && c.policy.Fallback != FallbackStale {
		end = 0 // nobody tells what others invalidate, so nothing local is served stale
	}
	if !c.validity.Fresh(f.Stamp, f.hash) && !e.Written {
		c.stats.localOvertaken.Add(1)
		return false, false
	}
	if ttl = max(0, ttl-servertime.Tick); ttl == 0 && end <= now+int64(servertime.Tick) {
		if e.StaleReason == 0 {
			c.local.Drop(f.hash, f.key) // what is not kept leaves nothing older behind
		}
		return false, false
	}
	e.Key, e.Stamp, e.Expires = f.key, f.Stamp, now+int64(ttl)
	e.StaleTicks = uint32(min(math.MaxUint32, max(0, end-e.Expires)/int64(servertime.Tick)))
	if !e.Negative && e.StaleReason == 0 {
		e.Refresh = c.refreshes.share(e.Loaded, redisEnd, e.Expires)
	}
	kept, older = c.putNewest(f.hash, e, c.cost(f, e, size), now)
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

// putNewest puts an entry into the local tier, unless one with a higher version is there that has
// not expired, be it void or not.
func (c *Cache[K, V]) putNewest(hash uint64, e *local.Entry[K, V], cost, now int64) (kept, older bool) {
	if c.hooks.Version == nil || e.Negative {
		return c.local.Put(hash, e, cost), false
	}
	for version := c.version(e.Value); ; {
		last := c.local.Last(hash)
		if last != nil && last.Key == e.Key && last.End() > now && version != 0 && c.version(last.Value) > version { // the hook runs without a lock
			return false, true
		}
		if kept, changed := c.local.Replace(hash, last, e, cost); !changed {
			return kept, false
		}
	}
}

// localTTL returns the local lifetime of an entry that Redis keeps for ttl. While the bus is down,
// invalidations can be missed, so the entry expires after one heartbeat, or after Config.DegradedTTL if
// Redis is unavailable too.
func (c *Cache[K, V]) localTTL(ttl time.Duration, bus remote.BusState, withoutRedis bool) time.Duration {
	ttl = min(ttl, max(0, c.policy.LocalTTL))
	switch {
	case bus != remote.BusDown:
	case withoutRedis:
		ttl = min(ttl, c.client.config.DegradedTTL)
	default:
		ttl = min(ttl, c.client.config.Heartbeat)
	}
	return ttl
}
