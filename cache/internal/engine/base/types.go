package base

import (
	"context"
	"reflect"
	"time"

	"github.com/go-nearside/nearside/cache/internal/keys"
	"github.com/go-nearside/nearside/cache/internal/local"
)

type (
	// Key is a pointer to a typed key, which is never modified while the engine uses it.
	Key = local.Key
	// Row is a typed key and value; see local.Entry. In a row from a caller or a loader, Expires is the result of
	// Cache.Deadline, or 0.
	Row = local.Entry
)

// Address is a key with its place in both tiers.
type Address struct {
	Key      Key
	Physical string // in the store
	Hash     uint64 // in the local tier
}

// Keys are the operations on a cache's key type.
type Keys struct {
	keys.Layout
	Hooked bool // the encoding comes from Hooks.Key or is a digest

	Of     func(*Row) Key
	Equal  func(a, b Key) bool
	Encode func(Key) (physical string, hash uint64, err error)
	Decode func(encoded string) (key Key, ok bool)
	Hash   func(encoded string) uint64
}

// Locate returns the address of a key.
func (k *Keys) Locate(key Key) (Address, error) {
	physical, hash, err := k.Encode(key)
	return Address{Key: key, Physical: physical, Hash: hash}, err
}

// Encoded returns a physical key without the cache's prefix, which is its form in messages.
func (k *Keys) Encoded(physical string) string { return physical[len(k.Prefix):] }

// Values are the operations on a cache's value type.
type Values struct {
	Type       reflect.Type
	RowSize    uintptr
	ShapeName  string
	ShapeAlias string // see frame.AliasOf
	Structure  uint32 // see codec.Structure; 0 for live objects, and for text and bytes that are stored as they are
	CodecName  string // from NewCodec, or ""
	JSON       bool   // the default codec is used, and stores JSON
	KeepsNil   bool   // the default codec for []byte is used, whose encoding cannot tell nil from empty

	// NewRow returns a row with a copy of key. It has the value of from, or the zero value if that is nil.
	NewRow func(key Key, from *Row) *Row
	Of     func(*Row) reflect.Value // addressable
	Encode func(*Row) ([]byte, error)
	Decode func(into *Row, payload []byte) error

	// The hooks are nil unless the application has set them.
	Clone             func(*Row) // replaces the value with its copy
	Version           func(*Row) uint64
	TTLFor            func(*Row) time.Duration
	ExpiresAt         func(*Row) time.Time
	Tags              func(*Row) []string
	Cost              func(*Row) int64
	Equal             func(cached, loaded *Row) bool
	NotFound          func(error) bool
	BackgroundContext func(context.Context, Key) context.Context
	Transient         []string
}

// Tier has the values of cache.Tier, which documents them.
type Tier uint8

const (
	TierLocal Tier = iota + 1
	TierRedis
	TierLoader
)

func (t Tier) String() string {
	switch t {
	case TierLocal:
		return "local"
	case TierRedis:
		return "redis"
	case TierLoader:
		return "loader"
	}
	return "none"
}

// Why has the values of cache.Why, which documents them.
type Why string

const (
	WhyHit        Why = "hit"
	WhyMiss       Why = "miss"
	WhyRedis      Why = "redis"
	WhyBypassed   Why = "bypassed"
	WhyWait       Why = "wait"
	WhyWriting    Why = "writing"
	WhySchema     Why = "schema"
	WhyDirect     Why = "direct"
	WhyPrivate    Why = "private"
	WhyShadow     Why = "shadow"
	WhyOff        Why = "off"
	WhyFailed     Why = "failed"
	WhyTimeout    Why = "timeout"
	WhyOverloaded Why = "overloaded"
	WhySlow       Why = "slow"

	// These appear only in traces.
	WhyRefresh Why = "refresh"
	WhyAudit   Why = "audit"
)

// StaleReasons maps local.Entry.StaleReason to a Why.
var StaleReasons = [...]Why{WhyHit, WhyFailed, WhyTimeout, WhyOverloaded, WhySlow, WhyRedis}

// Rollout is a cache.Mode. Package mode, in contrast, has the settings of a single call.
type Rollout uint8

const (
	RolloutOn Rollout = iota
	RolloutShadow
	RolloutOff
)
