package cache

import (
	"context"
	"math"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/guard"
	"github.com/go-nearside/nearside/internal/servertime"
)

// Refresh-ahead: the first read of a value that is old enough reloads it in the background, while callers keep
// receiving the cached value.
//
//	hit, old enough -> claim, once per RetryAfter -> lease on the existing value, one for all processes -> loader -> fill
//
// A refresh is a flight that cannot be joined: a caller that misses starts its own. It runs only if a load
// slot is free. For its context, see refresh_context.go.

const (
	// claimSlots is how many keys can have claims of their own; two that share one are refreshed
	// one after the other.
	claimSlots = 1024
	// maxRefreshes bounds the refreshes of a cache that run at once, a batch counting as one. What
	// finds no room is refreshed on a later read.
	maxRefreshes = 32
)

// whyRefresh marks the attempts of refreshes.
const whyRefresh Why = "refresh"

// refreshes says what is to be refreshed.
type refreshes struct {
	after   float64                  // the part of its TTL after which a value is refreshed
	pause   time.Duration            // between two tries of a key, at most
	claims  [claimSlots]atomic.Int64 // when the next try may begin, on the client's clock
	running atomic.Int64
	doubts  refreshDoubts
}

// share returns Entry.Refresh for a value that was loaded at one time, expires in Redis at another,
// and here perhaps earlier: then who reads it from Redis again will refresh it.
func (r *refreshes) share(loaded, redisEnd, expires int64) uint16 {
	if r == nil || loaded == 0 {
		return 0
	}
	part := r.after * float64(redisEnd-loaded) / float64(expires-loaded)
	if !(part < 1) { // it expires here before that; or both are 0 apart
		return 0
	}
	return uint16(min(math.Ceil(part*(math.MaxUint16+1)), math.MaxUint16))
}

// refreshAt is when a reader is to refresh an entry, on the client's clock.
func refreshAt[K comparable, V any](e *local.Entry[K, V]) int64 {
	return e.Loaded + int64(float64(e.Expires-e.Loaded)*float64(e.Refresh)/(math.MaxUint16+1))
}

// refreshDue reports whether the caller is to refresh an entry, and claims that: nobody else does soon.
func refreshDue[K comparable, V any](e *local.Entry[K, V], r *refreshes, hash uint64, clock *servertime.Clock) bool {
	if r == nil || e.Refresh == 0 {
		return false
	}
	now, at := clock.Coarse.Load(), refreshAt(e)
	if now < at {
		return false
	}
	claim := &r.claims[hash%claimSlots]
	next := claim.Load()
	if now < next || r.running.Load() >= maxRefreshes {
		return false
	}
	left := float64(at-e.Loaded) * (1 - r.after) / r.after             // until its TTL ends, when it became due
	pause := min(r.pause, max(servertime.Tick, time.Duration(left/4))) // so that there is time for some tries
	return claim.CompareAndSwap(next, now+int64(pause))
}

// refresh reloads keys in the background unless another process is doing so. It takes ownership of
// the slice.
//
// A cache without a loader uses fetch, and the caller waits, because that closure may depend on the
// caller's context and memory.
func (c *Cache[K, V]) refresh(ctx context.Context, keys []K, fetch Loader[K, V]) {
	if len(keys) == 0 {
		return
	}
	if !c.client.limiter.TryAcquire() {
		return // callers that wait for an answer come first
	}
	for i, key := range keys {
		keys[i] = c.keys.Clone(key)
	}
	c.refreshes.running.Add(1)
	l := new(loadGroup).addCaller()
	asked := trace.SpanContextFromContext(ctx)
	l.asked = &asked
	l.release = func() {
		c.client.limiter.Release()
		c.refreshes.running.Add(-1)
	}
	loader, caller, done := c.backgroundLoader(), context.Background(), make(chan struct{})
	if loader == nil {
		loader, caller = fetch, ctx
	}
	l.begin(caller)
	defer l.values.Release()
	if !c.client.work.Go(func() {
		defer close(done)
		defer l.releaseSlot()
		guard.Run(func() error { c.reload(keys, l, loader); return nil }, func(err error) {
			if err != nil {
				c.client.log.Warn("nearside: background refresh failed", "cache", c.name, "error", err)
			}
		})
	}) {
		l.releaseSlot()
	} else if c.loader == nil {
		var timeout <-chan time.Time
		if c.policy.SoftTimeout != Off {
			timeout = time.After(c.policy.SoftTimeout)
		}
		select {
		case <-done:
		case <-timeout:
		case <-ctx.Done():
		}
	}
}

// reload reloads the keys whose leases it obtains. Each key's generation is taken before pending
// invalidations and Redis are consulted.
func (c *Cache[K, V]) reload(keys []K, l *loadGroup, loader Loader[K, V]) {
	defer l.leave()
	attempts := make([]*attempt[K, V], 0, len(keys))
	wanted := make([]store.WantedLease, 0, len(keys))
	snapshot, ok := c.validity.Fetch(l.ctx)
	if !ok {
		return
	}
	for _, key := range keys {
		physical, hash, err := c.keys.Physical(key)
		if err != nil {
			continue
		}
		f := c.newFlight(key, hash)
		snapshot.Stamp.Key = c.client.generations.Current(hash)
		f.physical, f.load, f.Snapshot = physical, l, snapshot
		if c.pending.Has(physical) {
			continue
		}
		a := &attempt[K, V]{flight: f, why: whyRefresh}
		attempts = append(attempts, a)
		wanted = append(wanted, store.WantedLease{Key: physical, Epoch: f.Epoch, Reading: &a.reading})
	}
	c.redis.Lease(l.ctx, store.LeaseToRefresh, wanted)
	c.resolveTags(l.ctx, attempts...)
	var ours []*attempt[K, V]
	for _, a := range attempts {
		switch a.reading.State {
		case store.StateGranted:
			ours = append(ours, a)
		case store.StateFound: // another process has refreshed it
			c.completeFromRead(a.flight, &a.reading, false)
		}
	}
	if len(ours) > 0 {
		c.stats.refreshes.Add(uint64(len(ours)))
		c.load(l, ours, loader)
	}
}
