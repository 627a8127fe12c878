// Package lookups keeps a value in a caller's context, such as a tenant or a transaction, from changing what other callers get.
//
// Each load has a Log of the context keys that it looks up. If it finds a value that is neither harmless nor declared, its result
// is private: it is neither stored nor shared. If it finds none, its entry has a Mask of those keys, and is served only to callers
// that lack them too. An entry with an empty mask suits every caller, because no context can have changed it.
//
// Calls that carry a value which the latest load has looked up skip the cache, because their load would be private as well.
package lookups

import (
	"context"
	"hash/fnv"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Mask is a set of context keys, as a Bloom filter of their names. Entries store it, so bitsOf must not change.
type Mask uint16

// bitsOf returns the two bits that stand for a name.
func bitsOf(name string) Mask {
	const width = 16
	hash := fnv.New32a()
	_, _ = hash.Write([]byte(name)) // never fails
	sum := hash.Sum32()
	first := sum % width
	second := (first + 1 + sum/width%(width-1)) % width
	return 1<<first | 1<<second
}

// Allowed holds the keys that a client has declared. The zero value is ready to use.
type Allowed struct{ keys sync.Map }

// Add declares a key, or with a string every key of that name.
func (a *Allowed) Add(key any) { a.keys.Store(comparableKey(key), true) }

func (a *Allowed) has(k *knownKey) bool {
	_, itself := a.keys.Load(k.key)
	_, byName := a.keys.Load(k.name)
	return itself || byName
}

// Cause tells why a lookup has made a call private.
type Cause uint8

const (
	Undeclared   Cause = iota // it has found a value that is not declared
	Transaction               // it has found a transaction
	Contradicted              // the cache key stands for another value
	TooManyKeys               // there was no room to remember its key
)

// Use describes such a lookup.
type Use struct {
	Key   string       // a name for Allowed.Add
	Type  reflect.Type // of the value; nil if there was none
	Cause Cause
	At    time.Time
}

// Keys holds the context keys that the loads of a cache have looked up.
type Keys struct {
	Allowed *Allowed
	// Warn is called for the first Use of each key with each cause.
	Warn func(Use)

	latest     atomic.Uint32 // the Mask of the latest load that has found a row, including the declared keys
	undeclared atomic.Uint32 // the same without those
	mu         sync.Mutex    // serializes the changes of known
	known      atomic.Pointer[[]*knownKey]
	overflow   knownKey // stands for the keys beyond maxKeys
}

// maxKeys bounds the cost of a hit if a loader makes up keys. A load that looks up any further one is private.
const maxKeys = 256

type knownKey struct {
	key      any
	name     string
	bits     Mask
	declared atomic.Bool
	uses     [TooManyKeys + 1]atomic.Pointer[Use] // the latest with each cause
}

func (k *knownKey) isIn(m Mask) bool { return m&k.bits == k.bits }

func (ks *Keys) all() []*knownKey {
	if known := ks.known.Load(); known != nil {
		return *known
	}
	return nil
}

// find returns the record of a comparable key, or nil if there is no room for it.
func (ks *Keys) find(key any) *knownKey {
	ks.mu.Lock()
	defer ks.mu.Unlock()
	all := ks.all()
	at := slices.IndexFunc(all, func(k *knownKey) bool { return k.key == key })
	if at >= 0 {
		return all[at]
	}
	if len(all) == maxKeys {
		return nil
	}
	name := nameOf(key)
	added := &knownKey{key: key, name: name, bits: bitsOf(name)}
	ks.known.Store(new(append(slices.Clip(all), added)))
	return added
}

// Declare records that the keys of the cache cover a context key.
func (ks *Keys) Declare(key any) {
	if isHarmlessKey(key) {
		return
	}
	if k := ks.find(comparableKey(key)); k != nil {
		k.declared.Store(true)
	}
}

func (ks *Keys) isDeclared(k *knownKey) bool {
	if k.declared.Load() {
		return true
	}
	allowed := ks.Allowed.has(k)
	if allowed {
		k.declared.Store(true)
	}
	return allowed
}

// isPrivate reports whether a value under a key may change a result. No declaration covers a transaction.
func (ks *Keys) isPrivate(k *knownKey, v value) bool {
	return v.kind == transaction || v.kind == other && !ks.isDeclared(k)
}

func (ks *Keys) report(k *knownKey, name string, v value, cause Cause) {
	use := Use{Key: name, Type: reflect.TypeOf(v.is), Cause: cause, At: time.Now()}
	previous := k.uses[cause].Swap(&use)
	if previous == nil {
		ks.Warn(use)
	}
}

// Uses returns the latest Use of each key with each cause, unless a declaration has removed that since.
func (ks *Keys) Uses() (uses []Use) {
	for _, k := range append(slices.Clip(ks.all()), &ks.overflow) {
		for cause := range k.uses {
			use := k.uses[cause].Load()
			if use != nil && !ks.isResolved(k, use.Cause) {
				uses = append(uses, *use)
			}
		}
	}
	return uses
}

func (ks *Keys) isResolved(k *knownKey, cause Cause) bool {
	return cause == Undeclared && ks.isDeclared(k) || cause == Contradicted && ks.Allowed.has(k)
}

// Latest returns the keys that the next load is expected to look up.
func (ks *Keys) Latest() Mask { return Mask(ks.latest.Load()) }

// Undeclared returns the keys of Latest that are not declared. A value that is written stands for a load that has looked them up.
func (ks *Keys) Undeclared() Mask { return Mask(ks.undeclared.Load()) }

// Knows reports whether loads in this process have looked up all keys of a mask. Only then can Carried check it.
func (ks *Keys) Knows(m Mask) bool {
	var known Mask
	for _, k := range ks.all() {
		if k.isIn(m) {
			known |= k.bits
		}
	}
	return known == m
}

// Privacy tells why a call is not cached.
type Privacy uint8

const (
	Shared        Privacy = iota // it is cached
	Private                      // it carries an undeclared value
	InTransaction                // it carries a transaction
)

// Carried checks the values that a context has for the known keys of a mask.
func (ks *Keys) Carried(ctx context.Context, m Mask) (p Privacy) {
	if m == 0 {
		return Shared
	}
	for _, k := range ks.all() {
		if !k.isIn(m) {
			continue
		}
		v := classify(ctx.Value(k.key))
		if !ks.isPrivate(k, v) {
			continue
		}
		ks.report(k, k.name, v, v.cause())
		if v.kind == transaction {
			return InTransaction
		}
		p = Private
	}
	return p
}

// Suit reports whether an entry with a mask may be served to a caller.
func (ks *Keys) Suit(ctx context.Context, entry Mask) bool {
	latest := ks.Latest()
	if ks.Carried(ctx, latest) != Shared {
		return false
	}
	return entry == 0 || entry == latest || ks.Knows(entry) && ks.Carried(ctx, entry) == Shared
}
