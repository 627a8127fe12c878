// Package lookups keeps a value in a caller's context, such as a tenant or a transaction, from changing what other callers get.
//
// Each load has a Log of the context keys that it looks up. If it finds a value that is neither harmless nor declared, its result
// is private: it is neither stored nor shared. If it finds none, its entry has a Set of those keys, and is served only to callers
// that lack them too. An entry with an empty set suits every caller, because no context can have changed it.
//
// Calls that carry a value which the latest load has looked up skip the cache, because their load would be private as well.
package lookups

import (
	"context"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Cause tells why a lookup has made a call private.
type Cause uint8

const (
	Undeclared   Cause = iota // it has found a value that is not declared
	Transaction               // it has found a transaction
	Contradicted              // the cache key stands for another value
	Ambiguous                 // it has found an undeclared value, and another key has the same name
	UnknownKey                // its key cannot be compared, or there was no room to remember it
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

	latest   atomic.Uint32 // the Set of the latest load that has found a row, including the declared keys; see also expect
	learned  atomic.Bool   // a load has ended without a failure
	mu       sync.Mutex    // serializes the changes of known, sets and numbers
	known    atomic.Pointer[[]*knownKey]
	sets     atomic.Pointer[[]keySet] // from Set 1 on
	numbers  sync.Map                 // Signature to Set
	overflow knownKey                 // stands for what is beyond maxKeys or maxSets
}

// maxKeys bounds the cost of a hit if a loader makes up keys. A load that looks up any further one is private.
const maxKeys = 256

type knownKey struct {
	key       any
	name      *keyName // nil in Keys.overflow
	signature Signature
	declared  atomic.Bool
	seen      atomic.Bool                         // by a load that has not failed
	pool      atomic.Bool                         // such a load has found one
	uses      [UnknownKey + 1]atomic.Pointer[Use] // the latest with each cause
}

// causeOf returns the cause for a value that is private.
func (k *knownKey) causeOf(v value) Cause {
	switch {
	case v.kind == transaction:
		return Transaction
	case k.name.ambiguous.Load():
		return Ambiguous
	}
	return Undeclared
}

func (ks *Keys) all() []*knownKey {
	if known := ks.known.Load(); known != nil {
		return *known
	}
	return nil
}

// find returns the record of a comparable key, or nil if it can have none.
func (ks *Keys) find(key any) *knownKey {
	if key == (uncomparableKey{}) {
		return nil
	}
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
	name := ks.Allowed.nameFor(key)
	namesakes := 0
	for _, k := range all {
		if k.name == name {
			namesakes++
		}
	}
	added := &knownKey{key: key, name: name, signature: signatureOf(name.text, namesakes)}
	ks.known.Store(new(append(slices.Clip(all), added)))
	return added
}

// Declare records that the keys of the cache cover a context key.
func (ks *Keys) Declare(key any) {
	if isHarmlessKey(key) || !isComparable(key) {
		return
	}
	if k := ks.find(key); k != nil {
		k.declared.Store(true)
	}
}

func (ks *Keys) isDeclared(k *knownKey) bool { return k.declared.Load() || ks.Allowed.has(k) }

// isPrivate reports whether a value under a key may change a result. No declaration covers a transaction.
func (ks *Keys) isPrivate(k *knownKey, v value) bool {
	return v.kind == transaction || v.kind >= other && !ks.isDeclared(k)
}

func (ks *Keys) report(k *knownKey, v value, cause Cause) {
	use := Use{Type: reflect.TypeOf(v.is), Cause: cause, At: time.Now()}
	if k.name != nil {
		use.Key = k.name.text
	}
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
	switch cause {
	case Undeclared, Ambiguous:
		return ks.isDeclared(k)
	case Contradicted:
		return ks.Allowed.has(k)
	}
	return false
}

// Latest returns the keys that the next load is expected to look up.
func (ks *Keys) Latest() Set { return Set(ks.latest.Load()) }

// Learned reports whether a load has ended without a failure.
func (ks *Keys) Learned() bool { return ks.learned.Load() }

// OfWrites returns the set for a value that is written. That stands for a load which has looked up the keys of all loads so far.
func (ks *Keys) OfWrites() Set {
	var keys []*knownKey
	for _, k := range ks.all() {
		restricts := !ks.isDeclared(k) || k.pool.Load()
		if k.seen.Load() && restricts {
			keys = append(keys, k)
		}
	}
	return ks.number(keys)
}

// HasTransaction reports whether a context has a transaction under any known key.
func (ks *Keys) HasTransaction(ctx context.Context) bool {
	return slices.ContainsFunc(ks.all(), func(k *knownKey) bool { return IsTransaction(ctx.Value(k.key)) })
}

// Privacy tells why a call is not cached.
type Privacy uint8

const (
	Shared        Privacy = iota // it is cached
	Private                      // it carries an undeclared value
	InTransaction                // it carries a transaction
)

// Carried checks the values that a context has for the keys of a set.
func (ks *Keys) Carried(ctx context.Context, s Set) (p Privacy) {
	for _, k := range ks.members(s).keys {
		p = max(p, ks.privacyOf(ctx, k))
	}
	return p
}

// CarriesAny reports whether a context has a private value for a key that any load has looked up, unless that has failed.
func (ks *Keys) CarriesAny(ctx context.Context) bool {
	return slices.ContainsFunc(ks.all(), func(k *knownKey) bool { return k.seen.Load() && ks.privacyOf(ctx, k) != Shared })
}

func (ks *Keys) privacyOf(ctx context.Context, k *knownKey) Privacy {
	v := classify(ctx.Value(k.key))
	if !ks.isPrivate(k, v) {
		return Shared
	}
	ks.report(k, v, k.causeOf(v))
	if v.kind == transaction {
		return InTransaction
	}
	return Private
}

// Suit reports whether an entry with a set may be served to a caller.
func (ks *Keys) Suit(ctx context.Context, entry Set) bool {
	latest := ks.Latest()
	if !entry.Known() || ks.Carried(ctx, latest) != Shared {
		return false
	}
	return entry == latest || ks.Carried(ctx, entry) == Shared
}
