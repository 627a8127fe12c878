package cache

import (
	"context"
	"sync/atomic"

	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/transport"
)

// readRedis reads Redis, and does with what it says as acquireLeases does.
func (c *Cache[K, V]) readRedis(ctx context.Context, asked []*attempt[K, V]) (rest []*attempt[K, V]) {
	if len(asked) == 0 {
		return nil
	}
	for _, a := range asked {
		a.reading, a.beside = store.Lookup{}, 0
	}
	c.read(ctx, flightsOf(asked), func(i int, found *store.Lookup) { asked[i].reading = *found })
	return c.acquireLeases(ctx, asked)
}

// read reads the keys of flights from Redis, along with the epoch if a flight lacks it. It passes
// each result to got, in any order, and returns the number of leading flights that were answered.
// got must not retain found.
func (c *Cache[K, V]) read(ctx context.Context, flights []*flight[K, V], got func(i int, found *store.Lookup)) (answered int) {
	return c.readWith(ctx, c.redis.Read, flights, got)
}

// fetchFunc has the contract of store.Tier.Read.
type fetchFunc = func(ctx context.Context, keys []string, got func(int, *transport.Read)) (answered int)

func (c *Cache[K, V]) readWith(ctx context.Context, fetch fetchFunc, flights []*flight[K, V], got func(i int, found *store.Lookup)) (answered int) {
	if len(flights) == 0 {
		return 0
	}
	keys := make([]string, 0, 1+len(flights))
	for _, f := range flights {
		if f.Epoch == 0 {
			keys = append(keys, c.redis.EpochKey)
			break
		}
	}
	unknown := len(keys)
	for _, f := range flights {
		keys = append(keys, f.physical)
	}
	synced := c.validity.SyncTags(ctx)
	var old []*attempt[K, V] // entries whose tags must be looked up
	var oldIndexes []int
	for _, f := range flights {
		f.TagsSynced = synced
	}
	since, at := c.validity.Epochs.Local.Now(), c.client.clock.Now()
	now, epoch := since, uint64(0)
	var found store.Lookup
	answered = fetch(ctx, keys, func(i int, came *transport.Read) {
		if i -= unknown; i < 0 {
			now, epoch, _ = c.validity.Epochs.FromReply(ctx, came, at, since)
			return
		}
		f := flights[i]
		if f.Epoch == 0 {
			c.flights.learn(f, epoch, since, now)
		}
		found = store.Lookup{}
		if f.Epoch != 0 { // else Redis is of no use: what is void cannot be told from what is not
			c.redis.ReadReply(&found, came.Value, came.Err, f.physical, f.Epoch, 0)
		}
		if c.needsTagLookup(f, &found) {
			old, oldIndexes = append(old, &attempt[K, V]{flight: f, reading: found}), append(oldIndexes, i)
		} else {
			got(i, &found)
		}
	})
	c.resolveTags(ctx, old...)
	for i, a := range old {
		got(oldIndexes[i], &a.reading)
	}
	return max(0, answered-unknown)
}

// readOne is read for one flight whose epoch is known. While most reads miss, it takes the lease
// with the same command.
func (c *Cache[K, V]) readOne(ctx context.Context, f *flight[K, V], out *store.Lookup) {
	f.TagsSynced = c.validity.SyncTags(ctx)
	if likely := c.misses.likely(); !likely || !c.redis.ReadOrLease(ctx, out, f.physical, f.Epoch) {
		if likely {
			c.misses.forget()
		}
		raw, err := c.client.read.Get(ctx, f.physical)
		c.redis.ReadReply(out, raw, err, f.physical, f.Epoch, 0)
	}
	c.misses.saw(out.State)
	if c.needsTagLookup(f, out) {
		a := &attempt[K, V]{flight: f, reading: *out}
		c.resolveTags(ctx, a)
		*out = a.reading
	}
}

// misses tell whether the next read of Redis is likely to find nothing.
type misses struct{ score atomic.Int32 }

const (
	mostMisses   = 16
	likelyMisses = 8 // and so many more than hits: one hit counts as four misses
)

func (m *misses) likely() bool { return m.score.Load() >= likelyMisses }

// forget makes a miss unlikely.
func (m *misses) forget() { m.score.Store(0) }

// saw learns from what a read has found. Two that come at once may count as one.
func (m *misses) saw(s store.State) {
	if s == store.StateUnknown { // perhaps since the value is large, which only plain reads find out
		m.forget()
		return
	}
	score := m.score.Load()
	next := max(0, score-4)
	if s == store.StateMiss || s == store.StateGranted {
		next = min(mostMisses, score+1)
	}
	if next != score {
		m.score.Store(next)
	}
}
