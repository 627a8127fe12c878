package cache

import (
	"context"

	"github.com/go-nearside/nearside/cache/internal/mode"
)

// Bypass returns a context whose reads skip both tiers. For transactions, prefer [InTx].
//
// Get, GetResult, GetMany and Fetch call the loader with this context and return its value without
// passing it through the codec. [Single] loads keys sequentially, and [Config].MaxLoads does not
// apply, because the transaction already has its connection.
//
// Update, Set and SetMany invalidate their keys and store nothing. A concurrent reader can cache
// the old row again until the transaction commits, so call Invalidate after the commit as well.
func Bypass(ctx context.Context) context.Context {
	return mode.With(ctx, func(m *mode.Mode) { m.Bypass = true })
}

func bypasses(ctx context.Context) bool { return mode.Of(ctx).Bypasses() }

// loadOnly loads keys in the current goroutine without using either tier.
func (c *Cache[K, V]) loadOnly(ctx context.Context, keys []K, loader Loader[K, V]) (out loaded[K, V]) {
	if out.err = c.usable(ctx); out.err != nil {
		return out
	}
	outer := enclosingLoad(ctx)
	if _, alone := c.isLoading(outer, keys[0]); alone { // callers pass such keys singly
		out.err = ErrNested
		return out
	}
	ctx, cancel := context.WithTimeout(ctx, c.policy.LoadTimeout)
	defer cancel()
	c.stats.missed.Add(uint64(len(keys)))
	c.runLoader(ctx, &loadScope{Context: ctx, cache: c, keys: keys, recent: true, outer: outer, inTx: mode.Of(ctx).Tx.Open()}, keys, loader, func(result loaded[K, V]) { out = result })
	return out
}

// getBypassed is get under Bypass.
func (c *Cache[K, V]) getBypassed(ctx context.Context, op string, key K, loader Loader[K, V]) answer[V] {
	if loader == nil {
		if err := c.usable(ctx); err != nil {
			return answer[V]{err: opError(op, c.name, key, err)}
		}
		return answer[V]{err: ErrNotCached}
	}
	a := c.loadOne(ctx, key, loader)
	if a.err != nil && a.err != ErrNotFound {
		return answer[V]{err: opError(op, c.name, key, a.err)}
	}
	return a
}

// loadOne is loadOnly for one key.
func (c *Cache[K, V]) loadOne(ctx context.Context, key K, loader Loader[K, V]) answer[V] {
	began := c.client.clock.Now()
	out := c.loadOnly(ctx, []K{key}, loader)
	a := c.answerOf(key, &out)
	a.loaded = began
	return a
}

func (c *Cache[K, V]) answerOf(key K, out *loaded[K, V]) answer[V] {
	a := answer[V]{tier: TierLoader, why: WhyMiss}
	switch a.value, a.err = out.of(key); {
	case absent(a.err):
		a.err = ErrNotFound
	case a.err != nil && !possiblyAbsent(a.err):
		c.stats.loadErrors.Add(1)
		return a
	}
	c.stats.loadedKeys.Add(1)
	return a
}

// getManyBypassed is getPart on a context of Bypass.
func (c *Cache[K, V]) getManyBypassed(ctx context.Context, keys []K, values map[K]V, failed map[K]error) {
	if c.loader == nil {
		if err := c.usable(ctx); err != nil {
			for _, key := range keys {
				failed[key] = err
			}
		}
		return
	}
	var batch []K
	outer := enclosingLoad(ctx)
	for _, key := range distinct(keys) {
		if loading, _ := c.isLoading(outer, key); loading { // see refuseNested
			c.collect(ctx, key, c.loadSeparately(ctx, key, c.loader), values, failed)
		} else {
			batch = append(batch, key)
		}
	}
	if len(batch) == 0 {
		return
	}
	out := c.loadOnly(ctx, batch, c.loader)
	for _, key := range batch {
		c.collect(ctx, key, c.answerOf(key, &out), values, failed)
	}
}
