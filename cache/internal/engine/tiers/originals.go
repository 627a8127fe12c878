package tiers

import "sync"

// An original is a live object that was written to a cache without a loader. Evicting it loses the value, because the
// store has only its placeholder.
//
// The first eviction of a write or an invalidation removes the original of that time, and stops the writes in flight.
// Any original after that is newer than the call, so its further evictions keep it, unless the store has replaced it with
// the call's own value. They still stop all work on the key. If that leaves no original, the last Set in flight is repeated.
//
// The message of another process always evicts, because its order relative to a write is not known.

// HoldsOriginals reports whether the values that are written to the cache are originals.
func (t *Tiers) HoldsOriginals() bool { return t.Kind.Placeholders && t.Kind.OnlyCopies }

// originalWrites has the keys whose originals are being written.
type originalWrites struct {
	mu     sync.Mutex
	byHash map[uint64]keyWrites // guarded by mu
}

// keyWrites describes the writes of a key since it last had none in flight.
type keyWrites struct {
	inFlight   int
	overlapped bool // by each other, or by a later step of an invalidation
}

// BeginWrite is Evict for the start of a write. The caller must call EndWrite.
func (t *Tiers) BeginWrite(hash uint64) (generation uint32) {
	if t.HoldsOriginals() {
		t.writes.add(hash)
	}
	return t.Evict(hash)
}

func (o *originalWrites) add(hash uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	writes := o.byHash[hash]
	o.byHash[hash] = keyWrites{inFlight: writes.inFlight + 1, overlapped: writes.inFlight > 0}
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

// EvictUnlessOriginal is like Evict, but keeps an original.
func (t *Tiers) EvictUnlessOriginal(hash uint64) uint32 {
	if successor := t.successor(); successor != nil {
		return successor.EvictUnlessOriginal(hash)
	}
	if !t.HoldsOriginals() {
		return t.Evict(hash)
	}
	return t.Local.InvalidateUnlessOriginal(hash)
}

// evictAgain is EvictUnlessOriginal for the later steps of an invalidation.
func (t *Tiers) evictAgain(hash uint64) {
	if successor := t.successor(); successor != nil {
		successor.evictAgain(hash)
		return
	}
	if !t.HoldsOriginals() {
		t.Evict(hash)
		return
	}

	t.writes.mu.Lock() // a write that begins now must take its generation afterward
	defer t.writes.mu.Unlock()
	if writes, found := t.writes.byHash[hash]; found {
		writes.overlapped = true
		t.writes.byHash[hash] = writes
	}
	t.Local.InvalidateUnlessOriginal(hash)
}
