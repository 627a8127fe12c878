package cache

import (
	"context"

	"github.com/go-nearside/nearside/cache/internal/store"
)

// Invalidate removes keys from Redis and from the local tiers of all processes. Call it after the
// commit, even one that returned an error, because it may have been applied. Other processes are
// usually notified within milliseconds; the package documentation has the exact guarantees.
//
// If some keys fail, the error wraps a *KeyErrors[K] and the other keys are invalidated.
//
//   - ErrUnconfirmed: Redis did not confirm the delete. It is retried in the background.
//   - ErrUnpublished: Redis deleted the key but could not notify other processes.
//   - ErrBadKey: the key cannot be encoded, so nothing is stored for it.
//   - ErrClosed: nothing was deleted.
//
// If ctx is canceled, the remaining keys count as unconfirmed and their deletion continues. After a
// commit, pass context.WithoutCancel(ctx), and do not fail the request because of an error from
// Invalidate. A call waits for at most one WriteBudget per 500 keys.
func (c *Cache[K, V]) Invalidate(ctx context.Context, keys ...K) error {
	if c.closed.Load() {
		return wrap("invalidate %s: %w", c.name, ErrClosed)
	}
	if len(keys) > 1 {
		keys = distinct(keys)
	}
	var failed map[K]error
	targets := make([]target[K], 0, 1) // on the stack for a single key
	for _, key := range keys {
		t, err := c.target(key)
		if err != nil {
			failed = withError(failed, key, err)
			continue
		}
		targets = append(targets, t)
	}
	for key, err := range c.invalidate(ctx, targets) {
		failed = withError(failed, key, err)
	}
	return c.batchError("invalidate", failed)
}

// InvalidateAll invalidates every key of this cache in all processes, with one command regardless of
// the number of keys. Old entries stay in Redis until they are replaced or expire, and reloads are
// limited by Config.MaxLoads.
//
// Errors and cancellation behave as for Invalidate. After ErrUnconfirmed, this process bypasses Redis
// for the whole cache until a retry succeeds. If Redis is out of memory, no process can use it for
// this cache until it has room again.
func (c *Cache[K, V]) InvalidateAll(ctx context.Context) error {
	err := ErrClosed
	if !c.closed.Load() {
		c.stats.invalidatedAll.Add(1)
		err = c.client.submit(ctx, c.pending, nil)[0]
	}
	if err != nil {
		return wrap("invalidate all %s: %w", c.name, err)
	}
	return nil
}

// invalidate invalidates keys and returns the errors of those that failed.
func (c *Cache[K, V]) invalidate(ctx context.Context, targets []target[K]) map[K]error {
	return c.invalidateBefore(ctx, targets, nil)
}

// invalidateBefore is like invalidate, with a cutoff for each key. Cutoffs are not used inside InTx.
func (c *Cache[K, V]) invalidateBefore(ctx context.Context, targets []target[K], cutoffs []store.Cutoff) map[K]error {
	if len(targets) == 0 { // Submit would invalidate everything
		return nil
	}
	c.stats.invalidated.Add(uint64(len(targets)))
	physical := make([]string, len(targets))
	for i, t := range targets {
		physical[i] = t.physical
	}
	var results []error
	if cutoffs == nil {
		results = c.client.submit(ctx, c.pending, physical)
	} else {
		results = c.pending.SubmitBefore(ctx, physical, cutoffs)
	}
	var failed map[K]error
	for i, err := range results {
		if err != nil {
			failed = withError(failed, targets[i].key, err)
		}
	}
	return failed
}
