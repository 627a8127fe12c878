package tiers

import (
	"sync"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
)

// An original is a live object that was written to a cache without a loader. Evicting it loses the value, because the
// store has only its placeholder.
//
// The first eviction of a write or an invalidation removes the original of that time, and stops the writes in flight.
// Any original or write after that is newer than the call, so its further evictions only stop reads, unless its own
// value may have replaced the newer one in the store. If overlapping writes leave no original, the last Set is repeated.
//
// The message of another process always evicts, because its order relative to a write is not known.

// HoldsOriginals reports whether the values that are written to the cache are originals.
func (t *Tiers) HoldsOriginals() bool { return t.Kind.Placeholders && t.Kind.OnlyCopies }

// originalWrites has the keys whose originals are being written. Their generations cannot tell whether a write was stopped,
// because every eviction advances them, and keys share them.
type originalWrites struct {
	mu     sync.Mutex           // may be taken under the lock of the local tier
	byHash map[uint64]keyWrites // guarded by mu
}

// keyWrites describes the writes of a key since it last had none in flight.
type keyWrites struct {
	inFlight   int
	overlapped bool
	latest     *Item // the only one that may store its object; nil once that is stopped
}

func (o *originalWrites) add(write *Item) {
	o.mu.Lock()
	defer o.mu.Unlock()
	others := o.byHash[write.Hash].inFlight
	o.byHash[write.Hash] = keyWrites{inFlight: others + 1, overlapped: others > 0, latest: write}
}

// stop keeps the writes of a key from storing their objects. except may be nil.
func (o *originalWrites) stop(hash uint64, except *Item) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if writes, found := o.byHash[hash]; found && writes.latest != except {
		writes.latest = nil
		o.byHash[hash] = writes
	}
}

func (o *originalWrites) mayStore(write *Item) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.byHash[write.Hash].latest == write
}

// BeginWrite is EvictFor at the start of a write. The caller must call EndWrite.
func (t *Tiers) BeginWrite(write *Item) (generation uint32) {
	if t.HoldsOriginals() {
		t.writes.add(write)
	}
	return t.EvictFor(write)
}

// putOriginal stores the object of a write, unless that was stopped.
func (t *Tiers) putOriginal(write *Item, row *base.Row, cost int64) {
	t.Local.PutWritten(write.Hash, row, cost, func() bool { return t.writes.mayStore(write) })
}

// EndWrite records that a write has stored its value or given up. It reports whether the write should be repeated,
// because it is the last one in flight and an overlap has left no original.
func (t *Tiers) EndWrite(hash uint64) (repeat bool) {
	if !t.HoldsOriginals() {
		return false
	}
	t.writes.mu.Lock()
	defer t.writes.mu.Unlock()
	writes := t.writes.byHash[hash]
	writes.inFlight--
	if writes.inFlight > 0 {
		t.writes.byHash[hash] = writes
		return false
	}
	delete(t.writes.byHash, hash)

	row := t.Local.Peek(hash)
	hasOriginal := row != nil && row.Original
	lost := writes.overlapped && !hasOriginal
	return lost && !t.Stopped()
}

// EvictUnlessOriginal is like Evict, but keeps an original and lets the write of one continue.
func (t *Tiers) EvictUnlessOriginal(hash uint64) uint32 {
	if successor := t.successor(); successor != nil {
		return successor.EvictUnlessOriginal(hash)
	}
	if !t.HoldsOriginals() {
		return t.Evict(hash)
	}
	return t.Local.InvalidateUnlessOriginal(hash)
}
