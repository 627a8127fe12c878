package cache

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/go-nearside/nearside/cache/internal/remote"
)

// set puts values into both tiers, and deletes what it cannot put there. It returns the errors of
// single keys.
func (c *Cache[K, V]) set(ctx context.Context, values map[K]V) map[K]error {
	failed := map[K]error{}
	var targets []target[K]
	for key := range values {
		t, err := c.target(key)
		if err != nil {
			failed[key] = err
			continue
		}
		targets = append(targets, t)
	}
	for part := range slices.Chunk(targets, maxBatch) {
		for round := 1; len(part) > 0; round++ {
			part = c.setPart(ctx, part, values, failed, round == maxSetRounds)
		}
	}
	c.client.extendSession(ctx)
	return failed
}

const maxSetRounds = 32

// setPart sets as many keys as can have their leases renewed in time. Unless this is the last round,
// it returns the keys to repeat because a concurrent Set may have stored a lower version.
func (c *Cache[K, V]) setPart(ctx context.Context, targets []target[K], values map[K]V, failed map[K]error, last bool) (repeat []target[K]) {
	if bypasses(ctx) && !c.ended() { // the transaction may still roll back
		maps.Copy(failed, c.invalidate(ctx, targets))
		return nil
	}
	if err := c.usable(ctx); err != nil || !c.client.work.Enter() {
		for _, t := range targets {
			failed[t.key] = cmp.Or(err, ErrClosed)
		}
		return nil
	}
	defer c.client.work.Leave()
	writes := c.beginWrites(ctx, targets, c.loader == nil || c.client.Local())
	var held []remote.HeldLease
	for _, w := range writes {
		if w.lease.State == remote.StateGranted {
			held = append(held, w.lease.Held(w.physical))
		}
	}
	defer c.redis.KeepRenewed(ctx, held).Stop()
	var encoded []*writeOp[K, V]
	for _, w := range writes {
		var err error
		if w.value, err = c.encode(values[w.key]); err != nil {
			failed[w.key] = err
		} else {
			encoded = append(encoded, w)
		}
	}
	c.fillWritten(ctx, encoded)
	var drops []target[K]
	for _, w := range writes {
		if w.unpublished != nil {
			failed[w.key] = w.unpublished
		}
		switch {
		case w.older:
			failed[w.key] = ErrNotKept
		case w.filled, w.overtaken && c.hooks.Version == nil:
		case w.overtaken && !last:
			repeat = append(repeat, w.target)
		default:
			drops = append(drops, w.target)
		}
	}
	unconfirmed := c.invalidate(ctx, drops)
	for _, t := range drops {
		if err := errors.Join(failed[t.key], unconfirmed[t.key]); err != nil {
			failed[t.key] = err
		} else if err := ctx.Err(); err != nil {
			failed[t.key] = fmt.Errorf("%w: %w", ErrNotKept, err)
		} else {
			failed[t.key] = ErrNotKept
		}
	}
	return repeat
}
