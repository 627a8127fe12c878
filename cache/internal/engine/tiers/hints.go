package tiers

import "sync/atomic"

// MissHints holds the hashes of the keys that were invalidated since their last read, which will probably miss. A wrong
// hint, as after a collision or a Set, only makes one read use a more expensive command.
type MissHints [missHintBits / 32]atomic.Uint32

const missHintBits = 1 << 18

func (h *MissHints) bit(hash uint64) (word *atomic.Uint32, mask uint32) {
	return &h[hash%missHintBits/32], 1 << (hash % 32)
}

func (h *MissHints) add(hash uint64) {
	word, mask := h.bit(hash)
	word.Or(mask)
}

// take removes a hash, and reports whether it was there.
func (h *MissHints) take(hash uint64) bool {
	word, mask := h.bit(hash)
	if word.Load()&mask == 0 { // most reads find no hint, and need not write to shared memory
		return false
	}
	before := word.And(^mask)
	return before&mask != 0
}
