// Package writing implements the writes of a cache.
//
// A Writer stores a value under a lease, which revokes the leases of all loads that began earlier. Set (set.go) and
// Update (update.go) take the same steps:
//
//	begin    evicts the local copy, and takes the lease
//	encode   turns the value into a fill; see package entry
//	send     checks the fill (prepare), stores it under the lease, which notifies the other processes, and keeps a
//	         local copy (finish); it evicts the old copy before and after (design rule 1)
//
// A key whose value was not stored is invalidated instead. A Swapper makes the writes that need no lease: the
// conditional ones (conditional.go), and the Set of an authoritative cache (overwrite.go).
// Invalidations are in package tiers.
//
// Where a value may be the only copy, a Set that has lost its lease to a later one still stores its value, but leaves that lease
// in place and never replaces a value with a later lease. If the lease is gone for another reason, the Set starts again.
//
// A swap has a deadline on the clock of its node, after which Redis refuses it. A Replace keeps the time of the write that it
// replaces, so that a delayed logout still removes it; for the same reason it cannot be replayed. Extend writes back the stored
// bytes with the same origin, so it neither drops fields that its process does not know nor overwrites a Replace.
package writing

import (
	"context"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/entry"
	"github.com/go-nearside/nearside/cache/internal/engine/tiers"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/cache/internal/validity"
	"github.com/go-nearside/nearside/internal/servertime"
)

// Writer implements Set and Update for one cache.
type Writer struct {
	*base.Cache
	tiers       *tiers.Tiers
	entries     *entry.Converter
	invalidator *tiers.Invalidator
}

// NewWriter returns the Writer of a cache.
func NewWriter(t *tiers.Tiers, entries *entry.Converter, invalidator *tiers.Invalidator) *Writer {
	return &Writer{Cache: t.Cache, tiers: t, entries: entries, invalidator: invalidator}
}

// write is one attempt to write a key.
type write struct {
	tiers.Item
	lastWins bool // it must leave a value even if it races with another write
	unleased bool // its value was read from the source before it took the lease

	// These fields are set by begin.
	sequence uint64 // its success confirms the deletes that were pending before
	began    servertime.Reading

	fill    store.Fill
	outcome outcome
	err     error // from the codec, or ErrUnpublished
}

// outcome is what has become of a write.
type outcome uint8

const (
	failed     outcome = iota // not stored, or the outcome is unknown
	stored                    // the store has the value
	older                     // a higher version is stored
	superseded                // a concurrent write that began later is stored
	refused                   // an invalidation or write intervened, or the lease was lost
)

func (wr *Writer) newWrite(row *base.Row) (*write, error) {
	address, err := wr.Keys.Locate(wr.Keys.Of(row))
	if err != nil {
		return nil, err
	}
	w := new(write)
	w.SetAddress(address)
	return w, nil
}

// begin takes the leases of keys, which revokes all other leases on them, and keeps them renewed until end.
func (wr *Writer) begin(ctx context.Context, writes ...*write) *store.Renewal {
	wr.Client.AwaitStartup(ctx)
	// With an outdated epoch or tag number, the only copy would be invalid from the start.
	snapshot, epoch := wr.tiers.Validity.Fetch(ctx, wr.Kind.OnlyCopies)
	began := wr.Client.Clock.Reading()

	requests := make([]*store.Request, len(writes))
	for i, w := range writes {
		w.Snapshot = snapshot
		w.Stamp.Key = wr.tiers.BeginWrite(&w.Item)
		w.Epoch = epoch
		w.sequence = wr.tiers.Pending.Next()
		w.began = began
		if w.lastWins {
			w.began = wr.Client.Delivery.TimeOn(ctx, w.Physical)
		}
		requests[i] = &w.Request
	}
	if epoch == 0 { // the store has failed
		return nil
	}
	wr.tiers.Store.Lease(ctx, store.LeaseToWrite, requests)

	var held []store.HeldLease
	epochOutdated := false
	for _, w := range writes {
		if w.State != store.StateGranted {
			continue
		}
		held = append(held, w.Granted.Held())
		if w.lastWins && w.Granted.NewerEpoch {
			epochOutdated = true
		}
	}
	if epochOutdated { // prepare must know of that InvalidateAll, even if its message is late
		wr.tiers.Validity.Epochs.Fetch(ctx, nil)
	}
	return wr.tiers.Store.KeepRenewed(ctx, held)
}

// end follows begin. It must precede the invalidation of the keys whose values were not stored.
func (wr *Writer) end(renewal *store.Renewal, writes ...*write) {
	renewal.Stop()
	for _, w := range writes {
		repeat := wr.tiers.EndWrite(w.Hash)
		succeeded := w.outcome == stored || w.outcome == superseded
		if repeat && succeeded && w.lastWins {
			w.outcome = refused
		}
	}
}

// send stores encoded values in both tiers, and sets the outcome of each write.
func (wr *Writer) send(ctx context.Context, writes ...*write) {
	var ready []*write
	var fills []*store.Fill
	for _, w := range writes {
		if ok := wr.prepare(w); !ok {
			continue
		}
		wr.tiers.EvictUnlessOriginal(w.Hash)
		ready = append(ready, w)
		fills = append(fills, &w.fill)
	}

	sent := wr.Now()
	wr.tiers.Store.Fill(ctx, fills, func(int, int) {})
	for _, w := range ready {
		if w.fill.Err == store.ErrOlder && wr.mayHaveInvalidVersions() {
			wr.replaceInvalidVersion(ctx, w)
		}
		wr.finish(ctx, w, sent)
	}
}

// prepare completes the fill of a write, and reports whether it may be sent.
func (wr *Writer) prepare(w *write) bool {
	if w.err != nil || w.State != store.StateGranted {
		return false
	}
	if !wr.entries.Admit(&w.fill) {
		return false
	}
	if w.unleased {
		wr.entries.LimitUnleased(&w.fill)
	}
	// The invalid value of a write that is repeated could replace that of a later write.
	if w.lastWins && wr.cacheInvalidated(w) {
		w.outcome = refused
		return false
	}

	row := w.fill.Entry
	verdict := wr.entries.CheckTags(row, w.Tags)
	if verdict != validity.Valid { // a tag was or may have been invalidated since the write began
		hookFailed := row.Tags == nil
		if !hookFailed && wr.Kind.OnlyCopies {
			w.outcome = refused
		}
		return false
	}

	row.Loaded = w.began.Now
	row.Origin = w.Granted.NewOrigin()
	row.Stamp = w.Stamp
	row.Original = wr.tiers.HoldsOriginals()
	if wr.entries.NeedsPlaceholder(&w.fill) {
		row.Digest = entry.PlaceholderDigest(row.Origin, row)
	} else {
		row.Digest = wr.entries.Digest(&w.fill, false)
	}

	w.fill.Request = &w.Request
	w.fill.TagNumber = w.Tags.Number
	w.fill.Cost = wr.entries.Cost(&w.Item, row, w.fill.Payload)
	if w.lastWins {
		w.fill.Overlap = wr.Client.WriteBudget // a fill that has timed out is refused
	}
	return true
}

// cacheInvalidated reports whether this process has learned of an InvalidateAll since a write began.
func (wr *Writer) cacheInvalidated(w *write) bool {
	return wr.tiers.Validity.All.InvalidatedSince(w.Stamp.Cache)
}

// mayHaveInvalidVersions reports whether the fill script can take an invalid entry for a valid one.
func (wr *Writer) mayHaveInvalidVersions() bool {
	return wr.Kind.Tagged || wr.tiers.Store.DiscardedBefore() != 0
}

// replaceInvalidVersion repeats a fill if the higher version that refused it was invalidated by a tag, or discarded.
func (wr *Writer) replaceInvalidVersion(ctx context.Context, w *write) {
	present := w.Item
	found, err := wr.tiers.Store.Inspect(ctx, &present.Request)
	if err != nil {
		return
	}
	w.fill.Replaces = found.DiscardedVersion
	if present.State == store.StateFound {
		wr.entries.ResolveTags(ctx, &present)
		w.fill.Replaces = wr.entries.InvalidVersion(&present, &present.Lookup)
	}
	if w.fill.Replaces != 0 {
		wr.tiers.Store.Fill(ctx, []*store.Fill{&w.fill}, func(int, int) {})
	}
}

// finish records the outcome of a fill that was sent at a time, and keeps a local copy.
func (wr *Writer) finish(ctx context.Context, w *write, sent servertime.Client) {
	generation := wr.evictPrevious(w) // a concurrent read may have fetched the previous value
	err := w.fill.Err

	// A failover can also lose the write that has superseded this one, whose process may be gone by then.
	replacedPrevious := store.Applied(err) || err == store.ErrSuperseded
	if replacedPrevious && wr.Kind.Shared {
		wr.tiers.Pending.Confirm(w.Physical, w.sequence, w.fill.Removal)
	}

	switch {
	case err == store.ErrOlder:
		w.outcome = older
		wr.tiers.Store.Abandon(ctx, []store.HeldLease{w.Granted.Held()})
	case err == store.ErrSuperseded:
		w.outcome = superseded
	case err == store.ErrLeaseLost:
		w.outcome = refused
	case store.Applied(err):
		w.err = err
		w.outcome = stored
		// The only copy was written with the latest epoch, so that InvalidateAll was concurrent. Writing it again could
		// bring back a value that has been taken.
		if wr.cacheInvalidated(w) && !wr.Kind.OnlyCopies {
			w.outcome = refused
		}

		const ownEvictions = 2 // since begin; any more mean that another call has written or invalidated the key
		undisturbed := generation == w.Stamp.Key+ownEvictions
		if undisturbed || w.fill.Entry.Original { // StoreCopy has an exact check for an original
			w.Stamp.Key = generation
			wr.tiers.StoreCopy(&w.Item, w.fill.Entry, w.fill.Cost, tiers.FillLifetime(&w.fill, sent))
		}
	}
}

// evictPrevious evicts the value that a fill may have replaced, and returns the key's new generation.
func (wr *Writer) evictPrevious(w *write) uint32 {
	if w.fill.Err == store.ErrSuperseded { // an original belongs to the later write
		return wr.tiers.EvictUnlessOriginal(w.Hash)
	}
	return wr.tiers.EvictFor(&w.Item)
}
