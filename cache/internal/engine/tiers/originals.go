package tiers

import "sync"

// An original is a live object that was written to a cache without a loader. Evicting it loses the value, because the
// store has only its placeholder. An invalidation removes the original that exists when it is called, and stops the writes
// in flight. Any original after that is newer than the call, so the later steps of the invalidation keep it.

// HoldsOriginals reports whether the values that are written to the cache are originals.
func (t *Tiers) HoldsOriginals() bool { return t.Kind.Placeholders && t.Kind.OnlyCopies }

// originalWrites counts the writes of originals that are in flight.
type originalWrites struct {
	mu     sync.Mutex
	byHash map[uint64]int // guarded by mu
}

// BeginWrite is Evict for the start of a write. The caller must evict the key again when the write ends, and call EndWrite.
func (t *Tiers) BeginWrite(hash uint64) (generation uint32) {
	t.countWrite(hash, 1)
	return t.Evict(hash)
}

// EndWrite records that a write has stored its value or given up.
func (t *Tiers) EndWrite(hash uint64) { t.countWrite(hash, -1) }

func (t *Tiers) countWrite(hash uint64, delta int) {
	if !t.HoldsOriginals() {
		return
	}
	w := &t.writes
	w.mu.Lock()
	defer w.mu.Unlock()
	w.byHash[hash] += delta
	if w.byHash[hash] == 0 {
		delete(w.byHash, hash)
	}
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

	w := &t.writes
	w.mu.Lock() // a write that begins now must take its generation afterward
	defer w.mu.Unlock()
	if w.byHash[hash] == 0 {
		t.Local.InvalidateUnlessOriginal(hash)
	}
}
