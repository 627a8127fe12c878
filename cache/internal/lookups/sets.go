package lookups

import (
	"crypto/sha256"
	"encoding/binary"
	"math"
	"slices"
)

// Set is the number of a set of context keys in one cache of this process, or 0 if it is empty. It is small, because each local
// entry has one.
type Set uint16

const (
	// maxSets bounds their memory. A load that looks up any further combination of keys is private.
	maxSets = 1024
	// unknownSet stands for a set that no load of this process has looked up.
	unknownSet Set = math.MaxUint16
)

// Known reports whether this process can tell if a context has any key of a set.
func (s Set) Known() bool { return s != unknownSet }

// Signature identifies a set in every process. It is the sum of the signatures of its keys. Entries store it, so signatureOf must
// not change.
type Signature uint64

// signatureOf returns the signature of a key. n is the number of known keys with the same name.
func signatureOf(name string, n int) Signature {
	hash := sha256.Sum256([]byte(name))
	return Signature(binary.BigEndian.Uint64(hash[:]) + uint64(n))
}

type keySet struct {
	keys      []*knownKey
	signature Signature
}

// number returns the Set of some keys, which must not be modified afterwards. It is unknown if there is no room for it.
func (ks *Keys) number(keys []*knownKey) Set {
	var signature Signature
	for _, k := range keys {
		signature += k.signature
	}
	if s := ks.numbered(signature); s.Known() {
		return s
	}

	ks.mu.Lock()
	defer ks.mu.Unlock()
	var sets []keySet
	if known := ks.sets.Load(); known != nil {
		sets = *known
	}
	if s := ks.numbered(signature); s.Known() || len(sets) == maxSets {
		return s
	}
	sets = append(slices.Clip(sets), keySet{keys, signature})
	ks.sets.Store(&sets)
	ks.numbers.Store(signature, Set(len(sets)))
	return Set(len(sets))
}

func (ks *Keys) numbered(signature Signature) Set {
	if signature == 0 {
		return 0
	}
	if s, known := ks.numbers.Load(signature); known {
		return s.(Set)
	}
	return unknownSet
}

func (ks *Keys) members(s Set) keySet {
	switch s {
	case 0:
		return keySet{}
	case unknownSet:
		return keySet{keys: ks.all(), signature: math.MaxUint64}
	}
	return (*ks.sets.Load())[s-1]
}

// SignatureOf returns the signature of a set.
func (ks *Keys) SignatureOf(s Set) Signature { return ks.members(s).signature }

// SetOf returns the set that has a signature.
func (ks *Keys) SetOf(signature Signature) Set {
	if s := ks.numbered(signature); s.Known() {
		return s
	}
	if written := ks.OfWrites(); ks.SignatureOf(written) == signature { // only another process may have written a value so far
		return written
	}
	return unknownSet
}
