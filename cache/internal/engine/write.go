package engine

import (
	"context"
	"errors"

	"github.com/go-nearside/nearside/cache/internal/mode"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/cache/internal/validity"
	"github.com/go-nearside/nearside/internal/option"
	"github.com/go-nearside/nearside/internal/servertime"
)

// A write takes the key's lease, and stores the value in the store and then locally. The local copy is evicted
// before and after (design rule 1).

// write is one attempt to write a key.
type write struct {
	target
	sequence uint64 // its success confirms the deletes that were pending before
	began    servertime.Reading
	lastWins bool // it must leave a value even if it races with another write
	fill     store.Fill
	result   writeResult
	err      error // from the codec, or ErrUnpublished
}

type writeResult uint8

const (
	writeFailed writeResult = iota // not stored, or the outcome is unknown
	writeStored
	writeOlder      // a higher version is stored
	writeSuperseded // a concurrent write that began later is stored
	writeRefused    // an invalidation intervened, or the lease was lost
)

func (e *Engine) newWrite(row *Row) (w *write, err error) {
	w = new(write)
	w.Key = e.keys.Of(row)
	w.Physical, w.Hash, err = e.keys.Encode(w.Key)
	return w, err
}

var errUpdateAuthoritative = option.Refuse("Policy.Authoritative", true, "Update may discard its value after a concurrent write; use Set or Replace")

// Update takes the lease of a row's key, calls commit to set the row's value, and stores that. It returns the row for
// the caller, or nil if commit has failed. Unless the value is stored, the key is invalidated, also after a panic,
// because the source may have changed.
func (e *Engine) Update(ctx context.Context, row *Row, commit func(context.Context) error) (result *Row, err error) {
	if e.policy.Authoritative {
		return nil, errUpdateAuthoritative
	}
	if err := e.enter(ctx); err != nil {
		return nil, err
	}
	defer e.rt.Work.Leave()
	w, err := e.newWrite(row)
	if err != nil {
		return nil, err
	}
	defer e.rt.extendSession(ctx)
	var renewal *store.Renewal
	// A transaction may still roll back, and only a loader's dependencies are known.
	onlyInvalidate := mode.Of(ctx).Uncommitted() || e.policy.TrackDependencies
	if !onlyInvalidate {
		renewal = e.beginWrites(ctx, w)
	}
	defer func() {
		if renewal.Stop(); w.result != writeStored && w.result != writeOlder {
			if unconfirmed := e.Invalidate(ctx, []string{w.Physical})[0]; result != nil { // ErrUnconfirmed implies a commit
				err = errors.Join(err, unconfirmed)
			}
		}
	}()
	if err := commit(mode.With(ctx, func(m *mode.Mode) { m.Consistent = true })); err != nil {
		return nil, err
	}
	if onlyInvalidate {
		return row, nil
	}
	if _, err := e.encode(&w.fill, row); err != nil {
		return row, err
	}
	e.fillWrites(ctx, w)
	return w.fill.Entry, w.err
}

// beginWrites takes the leases of keys, which revokes all other leases on them, and keeps them renewed.
func (e *Engine) beginWrites(ctx context.Context, writes ...*write) *store.Renewal {
	e.rt.awaitStartup(ctx)
	// With an outdated epoch or tag number, the only copy would be invalid from the start.
	snapshot, epoch := e.Validity.Fetch(ctx, e.loader == nil)
	requests, began := make([]*store.Request, len(writes)), e.rt.Clock.Reading()
	for i, w := range writes {
		snapshot.Stamp.Key = e.evict(w.Hash)
		w.Snapshot, w.Epoch, w.sequence, w.began, requests[i] = snapshot, epoch, e.Pending.Next(), began, &w.Request
	}
	if epoch == 0 {
		return nil
	}
	e.store.Lease(ctx, store.LeaseToWrite, requests)
	var held []store.HeldLease
	outdated := false
	for _, w := range writes {
		if w.State == store.StateGranted {
			held = append(held, w.Granted.Held())
			outdated = outdated || w.lastWins && w.Granted.NewerEpoch
		}
	}
	if outdated { // prepareWrite must know of that InvalidateAll, even if its message is late
		e.Validity.Epochs.Fetch(ctx, nil)
	}
	return e.store.KeepRenewed(ctx, held)
}

// fillWrites stores encoded values in both tiers, and sets the result of each write.
func (e *Engine) fillWrites(ctx context.Context, writes ...*write) {
	var ready []*write
	var fills []*store.Fill
	for _, w := range writes {
		if w.err == nil && w.State == store.StateGranted && e.admit(&w.fill) && e.prepareWrite(w) {
			e.evict(w.Hash)
			ready, fills = append(ready, w), append(fills, &w.fill)
		}
	}
	now := e.rt.Clock.Now()
	e.store.Fill(ctx, fills, func(int, int) {})
	for _, w := range ready {
		if w.fill.Err == store.ErrOlder && e.values.Tags != nil {
			e.replaceInvalidVersion(ctx, w)
		}
		e.finishWrite(ctx, w, now)
	}
}

// prepareWrite completes the fill of a write. It reports false if a tag was or may have been invalidated since the
// write began. For a write that is repeated, that also applies to the whole cache, because its invalid value could
// replace that of a later write.
func (e *Engine) prepareWrite(w *write) bool {
	if w.lastWins && e.Validity.All.InvalidatedSince(w.Stamp.Cache) {
		w.result = writeRefused
		return false
	}
	row := w.fill.Entry
	if verdict := e.checkTags(row, w.Tags); verdict != validity.Valid {
		if row.Tags != nil && e.loader == nil { // otherwise the hook has failed, or the value can be loaded
			w.result = writeRefused
		}
		return false
	}
	row.Loaded, row.Origin, row.Stamp, row.Digest = w.began.Now, w.Granted.NewOrigin(), w.Stamp, e.digest(&w.fill, false)
	if e.placeholders {
		row.Digest = placeholderDigest(row.Origin, tagHashes(row))
	}
	w.fill.Request, w.fill.TagNumber, w.fill.Cost = &w.Request, w.Tags.Number, e.cost(&w.target, row, w.fill.Payload)
	if w.lastWins {
		w.fill.Overlap = e.rt.WriteBudget // a fill that has timed out is refused
	}
	return true
}

// replaceInvalidVersion repeats a fill if the higher version that refused it was invalidated by a tag.
func (e *Engine) replaceInvalidVersion(ctx context.Context, w *write) {
	stored := w.target
	if _, err := e.store.Inspect(ctx, &stored.Request); err != nil || stored.State != store.StateFound {
		return
	}
	e.resolveTags(ctx, &stored)
	if w.fill.Replaces = e.invalidVersion(&stored, &stored.Lookup); w.fill.Replaces != 0 {
		e.store.Fill(ctx, []*store.Fill{&w.fill}, func(int, int) {})
	}
}

// finishWrite records the outcome of a fill that was sent at now, and keeps a local copy.
func (e *Engine) finishWrite(ctx context.Context, w *write, now int64) {
	after := e.evict(w.Hash) // a concurrent read may have fetched the previous value
	err := w.fill.Err
	// A failover can also lose the write that has superseded this one, whose process may be gone by then.
	if (store.Applied(err) || err == store.ErrSuperseded) && w.fill.ReplayCutoff != 0 {
		e.Pending.Confirm(w.Physical, w.sequence, w.fill.ReplayCutoff)
	}
	switch {
	case err == store.ErrOlder:
		w.result = writeOlder
		e.store.Abandon(ctx, []store.HeldLease{w.Granted.Held()})
	case err == store.ErrSuperseded:
		w.result = writeSuperseded
	case err == store.ErrLeaseLost:
		w.result = writeRefused
	case store.Applied(err):
		if w.result, w.err = writeStored, err; e.Validity.All.InvalidatedSince(w.Stamp.Cache) {
			w.result = writeRefused
		}
		if after == w.Stamp.Key+2 { // otherwise another call has also written or invalidated the key
			w.Stamp.Key = after
			e.storeCopy(&w.target, w.fill.Entry, w.fill.Cost, fillLifetime(&w.fill, now))
		}
	}
}
