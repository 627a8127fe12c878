package cache

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/go-nearside/nearside/cache/internal/mode"
	"github.com/go-nearside/nearside/cache/internal/store"
)

// set stores values in both tiers, and deletes the keys for which that fails. It returns the errors by key.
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
// it returns the keys to repeat, because their leases were lost or a concurrent Set may have stored a lower
// version.
func (c *Cache[K, V]) setPart(ctx context.Context, targets []target[K], values map[K]V, failed map[K]error, last bool) (repeat []target[K]) {
	if mode.Of(ctx).Uncommitted() && !c.ended() { // the transaction may still roll back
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
	var held []store.HeldLease
	for _, w := range writes {
		if w.lease.State == store.StateGranted {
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
	var drops []*writeOp[K, V]
	for _, w := range writes {
		if w.unpublished != nil {
			failed[w.key] = w.unpublished
		}
		switch {
		case w.result == writeOlder:
			failed[w.key] = ErrNotKept
		case w.result == writeStored, w.result == writeSuperseded && c.hooks.Version == nil:
		case w.result != writeFailed && w.lastWins && !last:
			delete(failed, w.key)
			repeat = append(repeat, w.target)
		default:
			drops = append(drops, w)
		}
	}
	unconfirmed := c.removeUnwritten(ctx, drops)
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

// removeUnwritten deletes the keys of failed Sets. If their values would have been the only copies, the deletes
// spare the values of later Sets, however late they arrive.
func (c *Cache[K, V]) removeUnwritten(ctx context.Context, writes []*writeOp[K, V]) map[K]error {
	if c.client.Local() {
		c.markWritten(ctx, writes)
		c.stats.invalidated.Add(uint64(len(writes)))
		for _, w := range writes {
			held := w.lease.Held(w.physical)
			c.local.InvalidateIf(w.hash, func() bool { return c.client.link.Offline.Holds(held) })
			c.redis.Release(ctx, []store.HeldLease{held})
		}
		return nil
	}
	targets, cutoffs := make([]target[K], len(writes)), make([]store.Cutoff, len(writes))
	for i, w := range writes {
		switch targets[i] = w.target; {
		case !w.lastWins:
		case w.lease.State == store.StateGranted:
			cutoffs[i].Server = w.lease.At
		case w.began.Known:
			cutoffs[i].Server = w.began.Latest
		default:
			cutoffs[i].Local = w.began.Now
		}
	}
	return c.invalidateBefore(ctx, targets, cutoffs)
}
