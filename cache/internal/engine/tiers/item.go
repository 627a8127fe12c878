package tiers

import (
	"context"
	"sync"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/cache/internal/validity"
)

// Item is a key that is being read or written, with the invalidation state from before that began. It also carries
// the store's latest answer.
type Item struct {
	store.Request
	validity.Snapshot

	// DeletePending means that an invalidation of the key was unconfirmed when the read began.
	DeletePending bool
	// Unwritable means that the store refused the invalidations of the key at that time.
	Unwritable bool
	// Guard, unless it is nil, is the lock under which other goroutines read the stamp.
	Guard *sync.Mutex
}

// SetAddress sets the key of an item.
func (t *Item) SetAddress(address base.Address) {
	t.Key = address.Key
	t.Physical = address.Physical
	t.Hash = address.Hash
}

// Begin starts the read of a key. Taking the snapshot first ensures that a concurrent invalidation is either seen as
// pending or supersedes the read (design rules 2 and 11).
func (t *Tiers) Begin(item *Item, address base.Address) {
	item.SetAddress(address)
	item.Snapshot, item.Epoch = t.Validity.Snapshot(address.Hash)

	sequence, cutoff := t.Pending.Newest(address.Physical)
	item.DeletePending = sequence != 0
	item.Cutoff = cutoff
	item.Unwritable = !t.Kind.Authoritative && t.refusesInvalidations(address.Physical)
}

func (t *Tiers) refusesInvalidations(physical string) bool {
	refuses := func(key string) bool { return t.Client.Backend.RefusesWrites(context.Background(), key) }
	return refuses(physical) || t.Kind.Tagged && refuses(t.Client.Tags.Key)
}

// Superseded reports whether the key or the whole cache was invalidated since the work began.
func (t *Tiers) Superseded(item *Item) bool {
	return t.Validity.Invalidated(item.Stamp, item.Hash)
}

// ReadOptions modify a read of the store.
type ReadOptions struct {
	Probe  bool // no lease request follows
	Latest bool // the epoch and the tags must be read too
}

// MayRead reports whether the store may be read for an item. A pending delete forbids that (design rule 7), except
// that a probe can ask for a value that a replayed delete spares.
func (t *Item) MayRead(options ReadOptions) bool {
	switch {
	case t.State == store.StateGranted, t.Unwritable:
		return false
	case t.DeletePending:
		return options.Probe && t.Cutoff.Exact()
	}
	return true
}

// ReplayPending reports whether a replayed delete is pending for a key. A value that it spares must be read from the store,
// because the loader may be unable to replace it.
func (t *Tiers) ReplayPending(physical string) bool {
	_, cutoff := t.Pending.Newest(physical)
	return cutoff.Exact()
}

// ReadOrLease reads a key whose epoch is known. If the key is absent, the same command may take its lease.
func (t *Tiers) ReadOrLease(ctx context.Context, item *Item) {
	item.TagsSynced = t.Validity.SyncTags(ctx)
	likelyAbsent := t.hints.take(item.Hash)
	t.Store.ReadOrLease(ctx, &item.Request, likelyAbsent)
}

// NewBatch prepares the read of the items that may be read. The epoch is read along with them if one lacks it.
func (t *Tiers) NewBatch(ctx context.Context, items []*Item, options ReadOptions) store.Batch {
	var lackEpoch []*Item
	requests := make([]*store.Request, 0, len(items))
	tagsSynced := false
	for _, item := range items {
		if !item.MayRead(options) {
			continue
		}
		if len(requests) == 0 {
			tagsSynced = t.Validity.SyncTags(ctx)
		}
		item.TagsSynced = tagsSynced
		requests = append(requests, &item.Request)

		if options.Latest {
			item.Epoch = 0
		}
		if item.Epoch == 0 {
			lackEpoch = append(lackEpoch, item)
		}
	}

	read := store.ReadOptions{Final: options.Probe}
	if options.Latest {
		read.Tags = t.Validity.CatchUp
	}
	if lackEpoch != nil {
		read.OnEpoch = t.epochReceiver(lackEpoch)
	}
	return store.Batch{Store: t.Store, Requests: requests, Options: read}
}

// ReadEpoch reads the epoch for items that do not read the store. It reports false if that fails.
func (t *Tiers) ReadEpoch(ctx context.Context, items []*Item) bool {
	receive := t.epochReceiver(items)
	epoch, ok := t.Store.Epoch(ctx, nil)
	if ok {
		receive(epoch)
	}
	return ok
}

// epochReceiver must be called before the epoch is read. It returns a function that gives the result to items.
func (t *Tiers) epochReceiver(items []*Item) func(epoch uint64) {
	read := t.Validity.Epochs.BeginRead()
	return func(epoch uint64) {
		generation, epoch := t.Validity.Epochs.Learn(read, epoch)
		for _, item := range items {
			item.setEpoch(epoch, read.Generation, generation)
		}
	}
}

// setEpoch gives an item the epoch that it lacked. Learning a new epoch advances the cache's generation from before
// to now. That must not supersede the read, which has yet to validate or load anything.
func (t *Item) setEpoch(epoch uint64, before, now uint32) {
	if t.Guard != nil {
		t.Guard.Lock()
		defer t.Guard.Unlock()
	}
	t.Epoch = epoch
	if t.Stamp.Cache == before {
		t.Stamp.Cache = now
	}
}
