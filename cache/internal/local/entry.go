package local

import (
	"math"
	"sync/atomic"
	"time"
	"unsafe"

	"github.com/go-nearside/nearside/cache/internal/lookups"
	"github.com/go-nearside/nearside/internal/servertime"
)

// Entry is the header of a Row. Code without type parameters passes a row around as a pointer to its header, so
// it is compiled once. An Entry must therefore only be allocated as part of a Row. Its exported fields are
// immutable once it is stored.
type Entry struct {
	Expires     servertime.Client
	Stamp       Stamp             // from before the store was read
	StaleTicks  uint32            // how long it may be served stale after Expires
	Negative    bool              // the row does not exist
	StaleReason uint8             // not 0 if it is being served stale; an index into base.StaleReasons
	refresh     uint16            // the fraction of its local life, in 65,536ths, after which to refresh it; 0 for never
	flags       atomic.Uint32     // see flagInvalidated
	Lagging     bool              // it may predate an invalidation, as a row from a replica or a Set can, and so expires early
	Original    bool              // it was written, and can be neither loaded nor read from a store
	Lookups     lookups.Set       // it suits only callers that lack these context keys
	Tags        Tags              // nil if it has neither tags nor dependencies
	Loaded      servertime.Client // when its load began; 0 if unknown
	Origin      uint64            // identifies the write or load with which the key's entry began; reloads may keep it
	Digest      uint64            // see depend.Digest; 0 if no store would keep the value
}

const (
	flagInvalidated = 1 << iota // by its key
	flagHidden                  // see Tier.HidePredecessor
	flagDecoded
)

// Decoded reports whether the value has come from the codec, which can therefore copy it.
func (e *Entry) Decoded() bool { return e.hasFlag(flagDecoded) }

// SetDecoded makes Decoded true.
func (e *Entry) SetDecoded() { e.flags.Or(flagDecoded) }

// InheritDecoded gives an entry the result of Decoded for another with the same value.
func (e *Entry) InheritDecoded(from *Entry) { e.flags.Or(from.flags.Load() & flagDecoded) }

func (e *Entry) hasFlag(flag uint32) bool { return e.flags.Load()&flag != 0 }

// Tags are the tags of an entry.
type Tags interface {
	Valid() bool // reports whether none has been invalidated
	Len() int
}

// Keyed is the part of a Row that does not depend on the value type.
type Keyed[K comparable] struct {
	Entry
	Key K
}

// Row is an entry with its key and value. They share one allocation, so that a hit follows no further pointer.
type Row[K comparable, V any] struct {
	Keyed[K]
	Value V
}

// KeyOf returns the key of an entry that was allocated as a Row with key type K.
func KeyOf[K comparable](e *Entry) *K { return &(*Keyed[K])(unsafe.Pointer(e)).Key }

// ValueOf returns the value of an entry that was allocated as a Row[K, V].
func ValueOf[K comparable, V any](e *Entry) *V { return &(*Row[K, V])(unsafe.Pointer(e)).Value }

// Key is a pointer to a typed key.
type Key = any

// Rows gives a tier access to the typed parts of its entries.
type Rows struct {
	KeyOf   func(*Entry) Key
	SameKey func(a, b Key) bool
	Version func(*Entry) uint64 // 0 if the value has none
}

func (e *Entry) tagsValid() bool { return e.Tags == nil || e.Tags.Valid() }

// SetLifetime sets when an entry expires, and until when it may be served stale.
func (e *Entry) SetLifetime(expires, staleEnd servertime.Client) {
	e.Expires = expires
	e.StaleTicks = uint32(min(math.MaxUint32, max(0, staleEnd.Sub(expires))/servertime.Tick))
}

// End returns when an entry may no longer be served stale.
func (e *Entry) End() servertime.Client {
	return e.Expires.Add(time.Duration(e.StaleTicks) * servertime.Tick)
}

// ScheduleRefresh makes a value due after a fraction of its life in the store, which ends at storeExpires. It must
// follow SetLifetime. An entry that expires locally before then is not scheduled, because its successor will be.
func (e *Entry) ScheduleRefresh(after float64, storeExpires servertime.Client) {
	if after <= 0 || e.Loaded == 0 || e.Negative || e.StaleReason != 0 {
		return
	}
	if part := after * float64(storeExpires-e.Loaded) / float64(e.Expires-e.Loaded); part < 1 { // false for NaN
		e.refresh = uint16(min(math.Ceil(part*(math.MaxUint16+1)), math.MaxUint16))
	}
}

// Refreshable reports whether a refresh is scheduled.
func (e *Entry) Refreshable() bool { return e.refresh != 0 }

// RefreshAt returns when a scheduled refresh is due, on the client's clock.
func (e *Entry) RefreshAt() servertime.Client {
	return e.Loaded.Add(time.Duration(float64(e.Expires.Sub(e.Loaded)) * float64(e.refresh) / (math.MaxUint16 + 1)))
}
