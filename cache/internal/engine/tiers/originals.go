package tiers

import "sync"

// An original is a live object that was written to a cache without a loader. Evicting it loses the value, because the
// store has only its placeholder. Two kinds of evictions would do that to the latest value:
//
//   - The later steps of an invalidation. Its call has removed the original of that time and stopped the writes in
//     flight, so any original after that is newer. Those steps keep it.
//   - The steps of overlapping writes, which evict each other's objects. The last of them is repeated.
//
// The message of another process always evicts, because its order relative to the write is not known.

// HoldsOriginals reports whether the values that are written to the cache are originals.
func (t *Tiers) HoldsOriginals() bool { return t.Kind.Placeholders && t.Kind.OnlyCopies }

// originalWrites has the keys whose originals are being written.
type originalWrites struct {
	mu     sync.Mutex
	byHash map[uint64]keyWrites // guarded by mu
}

// keyWrites counts the writes of a key since it last had none in flight.
type keyWrites struct{ begun, ended int }

// BeginWrite is Evict for the start of a write. The caller must evict the key again when the write ends, and call EndWrite.
func (t *Tiers) BeginWrite(hash uint64) (generation uint32) {
	if t.HoldsOriginals() {
		t.writes.mu.Lock()
		writes := t.writes.byHash[hash]
		writes.begun++
		t.writes.byHash[hash] = writes
		t.writes.mu.Unlock()
	}
	return t.Evict(hash)
}

// EndWrite records that a write has stored its value or given up. It reports whether that was the last of several
// overlapping writes that have left no original.
func (t *Tiers) EndWrite(hash uint64) (allLost bool) {
	if !t.HoldsOriginals() {
		return false
	}
	t.writes.mu.Lock()
	defer t.writes.mu.Unlock()
	writes := t.writes.byHash[hash]
	writes.ended++
	if writes.ended < writes.begun {
		t.writes.byHash[hash] = writes
		return false
	}
	delete(t.writes.byHash, hash)

	row := t.Local.Peek(hash)
	hasOriginal := row != nil && row.Original
	return writes.begun > 1 && !hasOriginal
}

// evictUnlessOriginal is like Evict, but keeps an original, and lets a write in flight store one.
func (t *Tiers) evictUnlessOriginal(hash uint64) {
	if successor := t.successor(); successor != nil {
		successor.evictUnlessOriginal(hash)
		return
	}
	if !t.HoldsOriginals() {
		t.Evict(hash)
		return
	}

	t.writes.mu.Lock() // a write that begins now must take its generation afterward
	defer t.writes.mu.Unlock()
	if _, inFlight := t.writes.byHash[hash]; !inFlight {
		t.Local.InvalidateUnlessOriginal(hash)
	}
}
