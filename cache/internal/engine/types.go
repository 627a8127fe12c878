package engine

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
	// Engine.Deadline, or 0.
	Row = local.Entry
)

// Keys are the operations on a cache's key type.
type Keys struct {
	keys.Layout
	Hooked bool // the encoding comes from Hooks.Key or is a digest

	NewOp  func() *Op // with storage for its key
	Of     func(*Row) Key
	Equal  func(a, b Key) bool
	Encode func(Key) (physical string, hash uint64, err error)
	Decode func(encoded string) (key Key, ok bool)
	Hash   func(encoded string) uint64
}

// Values are the operations on a cache's value type. The hooks are nil unless the application has set them.
type Values struct {
	Type      reflect.Type
	RowSize   uintptr
	ShapeName string
	KeepsNil  bool // the default codec for []byte is used, whose encoding cannot tell nil from empty

	// NewRow returns a row with a copy of key. It has the value of from, or the zero value if that is nil.
	NewRow func(key Key, from *Row) *Row
	Of     func(*Row) reflect.Value // addressable
	Encode func(*Row) ([]byte, error)
	Decode func(into *Row, payload []byte) error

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

// Off disables a setting of Policy.
const Off = -1

// MinTTL is the shortest TTL that Redis supports.
const MinTTL = time.Millisecond

// Policy is a cache.Policy with its defaults filled in.
type Policy struct {
	TTL, LocalTTL, NegativeTTL, StaleTTL time.Duration
	LoadTimeout, SoftTimeout, RetryAfter time.Duration
	LeaseTTL, LeaseWait, ReplicaLag      time.Duration
	Jitter, RefreshAfter                 float64

	Budget                       *local.Budget // may be nil
	LocalBytes, LocalEntries     int64
	MaxValueBytes, CompressAbove int64
	Schema                       uint16

	FallbackError, FallbackStale bool
	TrackDependencies            bool
	Authoritative, LocalOnly     bool
	Hedge                        bool          // LeaseWait has its default
	StaleLocalTTL                time.Duration // how long a stale value is served locally before the loader is retried

	AuditRate       float64
	AuditLimit      int64
	AuditDelay      time.Duration
	AuditReportOnly bool
}

// Tier and Why have the values of the types in package cache, which documents them.
type (
	Tier uint8
	Why  string
)

const (
	TierLocal Tier = iota + 1
	TierRedis
	TierLoader
)

func (t Tier) String() string {
	if names := [...]string{TierLocal: "local", TierRedis: "redis", TierLoader: "loader"}; t > 0 && int(t) < len(names) {
		return names[t]
	}
	return "none"
}

const (
	WhyHit        Why = "hit"
	WhyMiss       Why = "miss"
	WhyRedis      Why = "redis"
	WhyBypassed   Why = "bypassed"
	WhyWait       Why = "wait"
	WhyWriting    Why = "writing"
	WhySchema     Why = "schema"
	WhyDirect     Why = "direct"
	WhyShadow     Why = "shadow"
	WhyOff        Why = "off"
	WhyFailed     Why = "failed"
	WhyTimeout    Why = "timeout"
	WhyOverloaded Why = "overloaded"
	WhySlow       Why = "slow"

	// These appear only in traces.
	whyRefresh Why = "refresh"
	whyAudit   Why = "audit"
)
