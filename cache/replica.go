package cache

import (
	"cmp"
	"context"
	"slices"

	"github.com/go-nearside/nearside/internal/servertime"
	"github.com/go-nearside/nearside/internal/transport"
)

// RecentlyInvalidated reports whether the loader that received ctx should read from the primary,
// because one of its keys was invalidated within Policy.ReplicaLag, or because Redis cannot be asked.
// It is always true under [Bypass] and [InTx].
//
// The tags of a value are known only after its load. If one turns out to be recently invalidated, a
// loader that got false is called again and gets true.
func RecentlyInvalidated(ctx context.Context) bool {
	scope := enclosingLoad(ctx)
	if bypassed := bypasses(ctx); bypassed || scope == nil {
		return bypassed
	}
	scope.askedRecent.Store(true)
	return scope.recent
}

// expireBy limits the life of the loaded entry to a marker's, and reports whether there is one. The
// entry expires a tick early, so that it is gone before the marker of a cache built from it.
func (f *flight[K, V]) expireBy(until int64) bool {
	if until != 0 {
		f.expires = max(f.expires, 1, until-int64(servertime.Tick))
	}
	return until != 0
}

// capByMarkers limits the entries of recently invalidated keys, and reports whether there are any.
func (c *Cache[K, V]) capByMarkers(ctx context.Context, attempts []*attempt[K, V]) (recent bool) {
	if c.policy.ReplicaLag <= 0 {
		return false
	}
	var asked []*attempt[K, V]
	keys := []string{c.redis.EpochKey}
	for _, a := range attempts {
		if a.withoutRedis() || c.hooks.Tags != nil && c.client.tags.Pending.Any() {
			recent = a.expireBy(c.client.clock.Now() + int64(c.policy.ReplicaLag))
		} else {
			asked, keys = append(asked, a), append(keys, a.physical)
		}
	}
	if len(asked) > 0 {
		until := c.redis.MarkedUntil(ctx, keys)
		for i, a := range asked {
			recent = a.expireBy(max(until[0], until[1+i])) || recent
		}
	}
	return recent
}

// capByTags is capByMarkers for the tags of loaded values.
func (c *Cache[K, V]) capByTags(ctx context.Context, attempts []*attempt[K, V], out *loaded[K, V], began int64) (recent bool) {
	if c.policy.ReplicaLag <= 0 || c.hooks.Tags == nil {
		return false
	}
	var asked []*attempt[K, V]
	var tags [][]uint64
	for _, a := range attempts {
		if value, err := out.of(a.key); !a.withoutRedis() && (err == nil || absent(err) || possiblyAbsent(err)) {
			hashes, _ := c.tagsOf(a.key, value)
			asked, tags = append(asked, a), append(tags, hashes)
		}
	}
	if len(asked) == 0 {
		return false
	}
	byTag, all := c.client.tags.Redis.MarkedUntil(ctx, c.validity.TagStamp().Number, distinct(slices.Concat(tags...)), c.policy.ReplicaLag, began)
	for i, a := range asked {
		until := all
		for _, hash := range tags[i] {
			until = max(until, byTag[hash])
		}
		recent = a.expireBy(until) || recent
	}
	return recent
}

// markWritten writes the markers for Set and Update, whose values may be evicted before the replica
// has them. It reports whether that succeeded.
func (c *Cache[K, V]) markWritten(ctx context.Context, writes []*writeOp[K, V]) bool {
	if c.policy.ReplicaLag <= 0 {
		return true
	}
	for batch := range slices.Chunk(writes, transport.MaxBatch) {
		keys := make([]string, len(batch))
		for i, w := range batch {
			keys[i] = w.physical
		}
		if perKey, err := c.redis.Mark(ctx, c.client.write.Do, keys); err != nil || cmp.Or(perKey...) != nil {
			return false
		}
	}
	return true
}
