package lookups

import (
	"crypto/sha256"
	"math/bits"
)

// Mask is a set of the context keys that one cache knows in this process. It is small, because each local entry has one.
type Mask uint16

const (
	lastBit     = 14      // all further keys share it, which only makes more of them be checked
	unknownKeys = 1 << 15 // stands for those that no load of this process has looked up
)

// bitOf returns the bit of the key that has become known after n others.
func bitOf(n int) Mask { return 1 << min(n, lastBit) }

// Known reports whether loads in this process have looked up all keys of a mask. Only then can Keys.Carried check it.
func (m Mask) Known() bool { return m&unknownKeys == 0 }

// Filter is a set of context keys in Redis, as a Bloom filter of their names. Entries store it, so filterOf must not change.
type Filter uint64

const bitsPerName = 8

func filterOf(name string) (f Filter) {
	for _, b := range sha256.Sum256([]byte(name)) {
		if bits.OnesCount64(uint64(f)) < bitsPerName {
			f |= 1 << (b % 64)
		}
	}
	return f
}

// FilterOf returns the filter for the keys of a mask.
func (ks *Keys) FilterOf(m Mask) (f Filter) {
	for _, k := range ks.all() {
		if k.isIn(m) {
			f |= k.stored
		}
	}
	return f
}

// MaskOf returns the mask for the keys of a filter.
func (ks *Keys) MaskOf(f Filter) (m Mask) {
	var known Filter
	for _, k := range ks.all() {
		if f&k.stored == k.stored {
			m |= k.bit
			known |= k.stored
		}
	}
	if known != f {
		m |= unknownKeys
	}
	return m
}
