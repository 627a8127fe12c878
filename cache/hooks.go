package cache

import (
	"context"
	"math"
	"reflect"
	"time"
	"unsafe"

	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/cache/internal/validity"
	"github.com/go-nearside/nearside/internal/codec"
	"github.com/go-nearside/nearside/internal/guard"
)

// Codec serializes values. Its methods must be safe for concurrent use:
//
//	Append(dst []byte, v V) ([]byte, error) // appends the encoding of v
//	Decode(data []byte) (V, error)          // must not retain data
//
// The default codec stores []byte and string unchanged (a nil []byte stays nil) and everything else as
// JSON. Unlike encoding/json, it decodes numbers in interfaces as json.Number and rejects invalid
// UTF-8. JSON omits unexported fields and those tagged "-". A time.Time loses its monotonic reading
// and zone name, and its offset is truncated to minutes, which shifts the instant if the offset has
// seconds. A struct that embeds time.Time encodes as only that time, so use a named field.
//
// With any codec, each field that loses data in a round trip is logged once and reported by
// [Client.Check]. If the loss is intended, tag the field `nearside:"transient"` or set [Hooks].Transient.
type Codec[V any] = codec.Codec[V]

// NewCodec returns a codec for a library's Marshal and Unmarshal functions:
//
//	cache.NewCodec[*pb.User]("protobuf", proto.Marshal, proto.Unmarshal)
//	cache.NewCodec[User]("msgpack", msgpack.Marshal, msgpack.Unmarshal)
//
// Entries record the name, and a process with another codec treats them as misses, so switching
// during a rolling deploy is safe. Raise Policy.Schema too, or old and new processes keep replacing
// each other's entries. [New] reports invalid arguments.
func NewCodec[V, M any](name string, marshal func(M) ([]byte, error), unmarshal func([]byte, M) error) Codec[V] {
	return codec.NewNamed[V](name, marshal, unmarshal)
}

// Hooks customizes the handling of keys and values. A nil field selects the default.
type Hooks[K comparable, V any] struct {
	// Key appends the encoding of a key to the empty dst. It must be deterministic, and distinct keys
	// must have distinct encodings, so quote variable-length parts: fmt.Appendf(dst, "%q:%q",
	// k.Tenant, k.ID).
	//
	// By default, strings, integers and encoding.TextMarshalers are encoded as text, and structs and
	// arrays field by field. A MarshalText promoted from one of several fields is ignored.
	Key func(dst []byte, key K) ([]byte, error)

	// Codec encodes the values. Default: see Codec.
	Codec Codec[V]

	// Version returns a row version that increases with every write. A value never replaces one with a
	// higher version in either tier. The protection ends when the newer entry is invalidated or expires,
	// so also set Policy.ReplicaLag if the loader reads a replica. "Not found" has no version and replaces
	// any entry. Default: none.
	Version func(V) uint64

	// Clone makes a private copy for each caller. Default: none, values are shared and read-only.
	Clone func(V) V

	// TTLFor returns the TTL for a value, capped at Policy.TTL. StaleTTL and RefreshAfter scale in
	// proportion. If it returns zero or less, the value is not cached and the previous entry is removed.
	// If it panics, the value is not cached and Stats.EncodeErrors increases. Default: Policy.TTL.
	TTLFor func(key K, value V) time.Duration

	// Tags returns the tags of a value, such as "category:7", for [Client.InvalidateTags]. It is called
	// for values from both the loader and Redis, so it must depend only on its arguments. For "not found"
	// it receives the zero value. The limit is MaxTags tags of 1,024 bytes each. If it panics, the value
	// is not cached. Set it in every process, because a process without it ignores tag invalidations.
	// Default: none.
	Tags func(key K, value V) []string

	// Cost returns the size of a local entry in bytes. Default: an estimate of its heap size.
	Cost func(V) int64

	// NotFound reports whether a loader's error, such as gorm.ErrRecordNotFound, means that the row
	// does not exist. The error is then handled like ErrNotFound.
	//
	// Without it, an error that wraps sql.ErrNoRows (as pgx.ErrNoRows does) is returned to the caller
	// and removes any stale value, but is not cached.
	NotFound func(error) bool

	// BackgroundContext adds the values that the loader needs, such as a tenant, to the context of a load that
	// has no caller, as in refresh-ahead. It derives them from the key, so each key is loaded by a separate
	// call. Only the values of the result are used. Default: the context has no values.
	BackgroundContext func(ctx context.Context, key K) context.Context

	// Transient lists the paths whose loss in the codec is intended, as they are logged: ".Spec.Limit" or
	// ".Rows[].Name". Each covers everything below it. Use it for types whose fields you cannot tag.
	// Default: none.
	Transient []string
}

// keepFor is how long a value is kept, before jitter; 0 if it is not.
func (c *Cache[K, V]) keepFor(key K, v V) (ttl time.Duration) {
	if c.hooks.TTLFor == nil {
		return c.policy.TTL
	}
	guard.Run(func() error { ttl = c.hooks.TTLFor(key, v); return nil }, func(err error) {
		if err != nil {
			ttl = 0
			c.stats.encodeErrors.Add(1)
			c.warnCodec("Hooks.TTLFor panicked; the value is returned without being cached", err)
		}
	})
	if ttl <= 0 {
		return 0
	}
	return max(minTTL, min(ttl, c.policy.TTL))
}

// version is the version of a value, 0 if it has none.
func (c *Cache[K, V]) version(v V) (n uint64) {
	if c.hooks.Version == nil {
		return 0
	}
	guard.Run(func() error { n = c.hooks.Version(v); return nil }, func(err error) {
		if err != nil {
			n = 0
			c.stats.encodeErrors.Add(1)
			c.warnCodec("Hooks.Version panicked; the value is treated as unversioned", err)
		}
	})
	return n
}

// staleFor is for how long a value may be served stale that is kept for a time: StaleTTL in
// proportion.
func (c *Cache[K, V]) staleFor(ttl time.Duration) time.Duration {
	if c.policy.StaleTTL == Off {
		return 0
	}
	if ttl == c.policy.TTL {
		return c.policy.StaleTTL
	}
	return time.Duration(float64(c.policy.StaleTTL) * (float64(ttl) / float64(c.policy.TTL)))
}

// cost returns the size of an entry in the local tier. It must be called before any caller has the value,
// whose type may initialize fields lazily. A Cost hook that panics makes the entry too large to keep.
func (c *Cache[K, V]) cost(f *flight[K, V], e *local.Entry[K, V], frame *store.Frame) int64 {
	if c.local == nil {
		return 0
	}
	if c.hooks.Cost == nil || e.Negative {
		key := max(0, len(f.physical)-len(c.redis.Prefix))
		if c.hooks.Key != nil { // the encoding may be a digest
			key = int(local.Retained(reflect.ValueOf(f.key)))
		}
		if e.Tags != nil {
			key += int(unsafe.Sizeof(validity.Tagged{})) + 8*e.Tags.Len()
		}
		return c.sizes.Of(reflect.ValueOf(&e.Value).Elem(), key, frame.PlainSize(), func() reflect.Value {
			again, err := c.decode(frame)
			if err != nil {
				return reflect.Value{}
			}
			return reflect.ValueOf(&again).Elem()
		})
	}
	cost := int64(math.MaxInt64)
	guard.Run(func() error { cost = c.hooks.Cost(e.Value); return nil }, func(error) {})
	return cost
}
