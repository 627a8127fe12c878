package cache

import (
	"context"
	"errors"
)

// ErrNotCached reports that neither tier has a fresh entry, and that no loader was called.
var ErrNotCached = errors.New("cache: not cached")

// GetCached returns a value from the local tier or Redis. It never starts a load or refresh, and
// never waits for one. It returns ErrNotCached if there is no fresh entry, if Redis is unavailable,
// and under [Bypass].
func (c *Cache[K, V]) GetCached(ctx context.Context, key K) (V, error) {
	if hash, ok := c.keys.Hash(key); ok && c.local != nil && !c.client.skipsLocal(ctx) {
		if e := c.local.Get(hash, key); e != nil && !retriesStale(ctx, e) {
			return c.deliver(ctx, e.Value, absence(e.Negative))
		}
	}
	a := c.get(ctx, "get cached", key, nil)
	if errors.Is(a.err, ErrUnavailable) {
		a.err = ErrNotCached
	}
	return c.deliver(ctx, a.value, a.err)
}
