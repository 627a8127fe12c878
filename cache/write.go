package cache

import (
	"context"
	"errors"

	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/cache/internal/mode"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/cache/internal/validity"
	"github.com/go-nearside/nearside/internal/servertime"
)

// A write takes the key's lease, stores the value in Redis and then locally. The key is evicted in this
// process before and after.

// target is a key that is written or dropped.
type target[K comparable] struct {
	key      K
	hash     uint64
	physical string
}

func (c *Cache[K, V]) target(key K) (target[K], error) {
	physical, hash, err := c.keys.Physical(key)
	return target[K]{c.keys.Clone(key), hash, physical}, err
}

// writeOp is a write in flight.
type writeOp[K comparable, V any] struct {
	target[K]
	lease store.Lookup
	validity.Snapshot
	sequence uint64 // confirms only what was pending before
	began    servertime.Reading
	lastWins bool // a Set without a loader or without Redis; it leaves a value even if it races with another

	value       encoded[V] // once it has committed
	tagged      local.Tags
	result      writeResult
	unpublished error // the value is stored, but other processes were not notified
}

type writeResult uint8

const (
	writeFailed writeResult = iota // not stored, or the outcome is unknown
	writeStored
	writeOlder      // a higher version is stored
	writeSuperseded // a concurrent write that began later is stored
	writeRefused    // an invalidation came in between, or the lease was lost
)

// beginWrites takes the leases of keys, which revokes all other leases on them.
func (c *Cache[K, V]) beginWrites(ctx context.Context, targets []target[K], lastWins bool) []*writeOp[K, V] {
	c.client.awaitStartup(ctx)
	fetch := c.validity.Fetch
	if c.loader == nil { // with an outdated epoch or tag number, the only copy would be invalid from the start
		fetch = c.validity.FetchLatest
	}
	snapshot, known := fetch(ctx)
	writes, began := make([]*writeOp[K, V], len(targets)), c.client.clock.Reading()
	for i, t := range targets {
		if c.client.Local() { // as in Redis, a fresh value stays readable until it is replaced
			snapshot.Stamp.Key = c.client.generations.Bump(t.hash)
			c.local.DropStale(t.hash)
		} else {
			snapshot.Stamp.Key = c.evict(t.hash)
		}
		writes[i] = &writeOp[K, V]{target: t, lastWins: lastWins, Snapshot: snapshot, sequence: c.pending.Next(), began: began}
	}
	if !known {
		return writes
	}
	wanted := make([]store.WantedLease, len(targets))
	for i, w := range writes {
		wanted[i] = store.WantedLease{Key: w.physical, Epoch: w.Epoch, Reading: &w.lease}
	}
	c.redis.Lease(ctx, store.LeaseToWrite, wanted)
	return writes
}

// write runs the writer between taking the right to fill and filling. However it ends, if the value
// is not in Redis then, the key is deleted: also when the writer failed, panicked or called Goexit,
// since what the source holds is not known then.
func (c *Cache[K, V]) write(ctx context.Context, key K, writer func(context.Context) (V, error)) (value V, err error) {
	if err := c.usable(ctx); err != nil {
		return value, err
	}
	if !c.client.work.Enter() {
		return value, ErrClosed
	}
	defer c.client.work.Leave()
	t, err := c.target(key)
	if err != nil {
		return value, err
	}
	w := &writeOp[K, V]{target: t}
	defer c.client.extendSession(ctx)
	bypassed := mode.Of(ctx).Uncommitted()
	if !bypassed {
		w = c.beginWrites(ctx, []target[K]{t}, false)[0]
	}
	var held []store.HeldLease
	if w.lease.State == store.StateGranted {
		held = []store.HeldLease{w.lease.Held(t.physical)}
	}
	renewal := c.redis.KeepRenewed(ctx, held)
	committed := false
	defer func() {
		renewal.Stop()
		if w.result == writeStored || w.result == writeOlder {
			return
		}
		unconfirmed := c.invalidate(ctx, []target[K]{t})[key]
		if committed { // else it would say so
			err = errors.Join(err, unconfirmed)
		}
	}()

	if value, err = writer(Consistent(ctx)); err != nil {
		var zero V
		return zero, err
	}
	committed = true
	if bypassed { // the transaction may still roll back
		return value, nil
	}
	if w.value, err = c.encode(value); err != nil {
		return value, err
	}
	c.fillWritten(ctx, []*writeOp[K, V]{w})
	return w.value.value, w.unpublished
}

// fillWritten stores written values in both tiers, and sets the result of each write.
func (c *Cache[K, V]) fillWritten(ctx context.Context, writes []*writeOp[K, V]) {
	var granted []*writeOp[K, V]
	var fills []*store.FrameWrite
	for _, w := range writes {
		if w.lease.State != store.StateGranted || c.tooLarge(&w.value) {
			continue
		}
		ttl := c.keepFor(w.key, w.value.value)
		if ttl == 0 {
			continue
		}
		tags, verdict := c.checkTags(w.key, w.value.value, w.Tags)
		if verdict != validity.Valid {
			if tags != nil && verdict == validity.Invalid && c.loader == nil {
				w.result = writeRefused
			}
			continue
		}
		f := c.frameWrite(store.KindValue, &w.value, ttl, &w.lease, w.Epoch, w.physical)
		if f.Frame.Tags, w.tagged = w.Tags.Number, tags; w.lastWins {
			f.Overlap = c.client.config.WriteBudget // a fill that has timed out is refused
		}
		granted, fills = append(granted, w), append(fills, &f)
	}
	if len(granted) == 0 || !c.markWritten(ctx, granted) {
		return
	}
	if c.client.Local() {
		for i, w := range granted {
			w.result = c.storeOnlyCopy(w, fills[i])
		}
		return
	}
	for _, w := range granted {
		c.evict(w.hash)
	}
	now := c.client.clock.Now()
	c.redis.Fill(ctx, fills, store.PublishAlways, func(int, int) {})
	for i, f := range fills {
		if f.Err == store.ErrOlder && c.hooks.Tags != nil {
			c.replaceInvalidVersion(ctx, granted[i], f)
		}
		c.finishWrite(ctx, granted[i], f, now)
	}
}

// replaceInvalidVersion repeats a fill if the higher version that refused it was invalidated by a tag.
func (c *Cache[K, V]) replaceInvalidVersion(ctx context.Context, w *writeOp[K, V], f *store.FrameWrite) {
	found, err := c.redis.Look(ctx, w.physical, w.Epoch)
	if err != nil || !found.Usable {
		return
	}
	stored := &attempt[K, V]{flight: w.flight(), reading: store.Lookup{State: store.StateFound, Frame: found.Frame}}
	c.resolveTags(ctx, stored)
	if f.Replaces = c.invalidVersion(w.key, &stored.reading.Frame, &w.Snapshot); f.Replaces != 0 {
		c.redis.Fill(ctx, []*store.FrameWrite{f}, store.PublishAlways, func(int, int) {})
	}
}

// finishWrite records the outcome of a fill that was sent at now, and stores the value locally.
func (c *Cache[K, V]) finishWrite(ctx context.Context, w *writeOp[K, V], f *store.FrameWrite, now int64) {
	after := c.evict(w.hash) // a concurrent read may have fetched the previous value
	switch {
	case f.Err == store.ErrOlder:
		w.result = writeOlder
		c.redis.AbandonLeases(ctx, []store.HeldLease{f.Held()})
	case f.Err == store.ErrSuperseded:
		w.result = writeSuperseded
	case f.Err == store.ErrLeaseVoid:
		w.result = writeRefused
	case f.Err == nil, errors.Is(f.Err, ErrUnpublished):
		c.pending.Confirm(w.physical, w.sequence, f.Frame.LoadedAt-1) // a replay spares this value
		if w.result, w.unpublished = writeStored, f.Err; c.validity.Epochs.Local.Void(w.Stamp.Local) {
			w.result = writeRefused
		}
		if after == w.Stamp.Key+2 { // otherwise the key was also written or invalidated by another call
			w.Stamp.Key = after
			c.storeWritten(w, w.flight(), f, now)
		}
	}
}

// storeOnlyCopy stores a written value under OpenLocal.
func (c *Cache[K, V]) storeOnlyCopy(w *writeOp[K, V], f *store.FrameWrite) writeResult {
	defer c.redis.Release(context.Background(), []store.HeldLease{f.Held()})
	own, refused := w.flight(), false
	own.leased = func() bool {
		refused = c.validity.Epochs.Local.Void(w.Stamp.Local) || !w.lastWins && !c.client.link.Offline.Holds(f.Held())
		return !refused
	}
	switch kept, older := c.storeWritten(w, own, f, c.client.clock.Now()); {
	case kept:
		return writeStored
	case older:
		return writeOlder
	case refused:
		return writeRefused
	}
	return writeFailed
}

// flight returns an unregistered flight, for the functions that writes share with reads.
func (w *writeOp[K, V]) flight() *flight[K, V] {
	return &flight[K, V]{key: w.key, physical: w.physical, hash: w.hash, Snapshot: w.Snapshot}
}

func (c *Cache[K, V]) storeWritten(w *writeOp[K, V], own *flight[K, V], f *store.FrameWrite, now int64) (kept, older bool) {
	e := &local.Entry[K, V]{Value: w.value.value, Loaded: w.began.Now, Tags: w.tagged, Origin: f.Frame.Origin()}
	return c.storeLocal(own, e, now, f.TTL, staleEnd(now, f), c.cost(own, e, &f.Frame))
}
