package entry

import (
	"context"
	"slices"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/tiers"
	"github.com/go-nearside/nearside/internal/servertime"
)

// With Policy.ReplicaLag, each invalidation leaves a marker in the store for that long. A row that is loaded meanwhile
// may come from a replica that lacks the write, so its entry must expire with the marker. That time is its lag limit.

// LagCheck finds the lag limits for the keys of one load. It does nothing unless the cache has Kind.LimitsLag.
type LagCheck struct {
	entries *Converter
	began   servertime.Client
	keys    []lagKey
}

type lagKey struct {
	item     *tiers.Item
	degraded bool
	limit    servertime.Client
}

// NewLagCheck returns the check of a load that begins at a time.
func (c *Converter) NewLagCheck(began servertime.Client) LagCheck {
	return LagCheck{entries: c, began: began}
}

// Add adds the next key of the load. degraded means that it is loaded without the store.
func (l *LagCheck) Add(item *tiers.Item, degraded bool) {
	if l.entries.Kind.LimitsLag {
		l.keys = append(l.keys, lagKey{item: item, degraded: degraded})
	}
}

// Limit returns the lag limit of the key that was added at position i, or 0.
func (l *LagCheck) Limit(i int) servertime.Client {
	if len(l.keys) == 0 {
		return 0
	}
	return l.keys[i].limit
}

// CheckKeys reads the markers of the keys, and reports whether there are any.
func (l *LagCheck) CheckKeys(ctx context.Context) (recent bool) {
	c := l.entries
	var asked []*lagKey
	var physical []string
	for i := range l.keys {
		key := &l.keys[i]
		tagsPending := c.Kind.Tagged && c.Client.Tags.Pending.Any()
		markerUnwritten := key.item.DeletePending || key.item.Unwritable || tagsPending
		if key.degraded || markerUnwritten {
			key.expireWith(c.Now().Add(c.Policy.ReplicaLag))
			recent = true
			continue
		}
		asked = append(asked, key)
		physical = append(physical, key.item.Physical)
	}
	if len(asked) == 0 {
		return recent
	}

	for i, until := range c.tiers.Store.LagEnds(ctx, physical) {
		if until != 0 {
			asked[i].expireWith(until)
			recent = true
		}
	}
	return recent
}

// CheckTags is CheckKeys for the tags of the loaded rows. result returns the loader's result for a position.
func (l *LagCheck) CheckTags(ctx context.Context, result func(i int) (*base.Row, error)) (recent bool) {
	c := l.entries
	if !c.Kind.Tagged {
		return false
	}
	var asked []*lagKey
	var tags [][]uint64
	for i := range l.keys {
		key := &l.keys[i]
		row, err := result(i)
		failed := err != nil && !base.IsAbsent(err) && !base.IsPossiblyAbsent(err)
		if key.degraded || failed {
			continue
		}
		hashes, _ := c.tagsFromHook(c.Values.NewRow(key.item.Key, row))
		asked = append(asked, key)
		tags = append(tags, hashes)
	}
	if len(asked) == 0 {
		return false
	}

	distinct := slices.Concat(tags...)
	slices.Sort(distinct)
	distinct = slices.Compact(distinct)
	seen := c.tiers.Validity.TagStamp().Number
	byTag, all := c.Client.Tags.Set.LagEnds(ctx, seen, distinct, c.Policy.ReplicaLag, l.began)

	// An invalidation during the load renews a marker, but does not excuse the writes that the load may lack.
	latest := l.began.Add(c.Policy.ReplicaLag)
	for i, key := range asked {
		until := all
		for _, hash := range tags[i] {
			until = max(until, byTag[hash])
		}
		if until != 0 {
			key.expireWith(min(until, latest))
			recent = true
		}
	}
	return recent
}

// expireWith extends the limit to the end of a marker. The entry expires a tick early, so that it is gone before the
// marker of a cache built from it.
func (k *lagKey) expireWith(marker servertime.Client) {
	k.limit = max(k.limit, 1, marker.Add(-servertime.Tick))
}
