package cache

import (
	"context"
	"time"

	"github.com/go-nearside/nearside/internal/codec"
)

// Codec serializes values. Its methods must be safe for concurrent use:
//
//	Append(dst []byte, v V) ([]byte, error) // appends the encoding of v
//	Decode(data []byte) (V, error)          // must not retain data
//
// The default codec stores []byte and string unchanged (a nil []byte stays nil) and everything else as
// JSON. It also preserves the location of a time, and a float64 in an interface.
//
// With any codec, each value is compared with its decoded copy. A loaded value that differs, as one with an unexported field or
// one tagged `json:"-"` does, is kept only in the local tier and reported by [Client.Check]. In a cache without a loader, a write
// that would lose data returns [ErrCodec]. If the loss is intended, tag the field `nearside:"transient"` or set [Hooks].Transient.
//
// A codec's error or panic may quote a value, so errors and logs show only its type. errors.Is and errors.As
// still find the cause, and the error that hides it has the method Cause() error.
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

// Share returns its argument. As [Hooks].Clone, it declares that callers share the slices, maps and pointers of a cached value, and never
// modify them. That saves a copy on each read.
func Share[V any](v V) V { return v }

// Hooks customizes the handling of keys and values. A nil field selects the default.
type Hooks[K comparable, V any] struct {
	// Key appends the encoding of a key to the empty dst. It must be deterministic, and distinct keys
	// must have distinct encodings, so quote variable-length parts: fmt.Appendf(dst, "%q:%q",
	// k.Tenant, k.ID).
	//
	// Default: built in. Strings, integers and encoding.TextMarshalers are encoded as text, and structs and
	// arrays field by field. A MarshalText promoted from one of several fields is ignored.
	Key func(dst []byte, key K) ([]byte, error)

	// Codec encodes the values. Default: JSON; see [Codec].
	Codec Codec[V]

	// Version returns a row version that increases with every write. A value never replaces one with a
	// higher version in either tier. The protection ends when the newer entry is invalidated or expires,
	// so also set Policy.ReplicaLag if the loader reads a replica. "Not found" has no version and replaces
	// any entry. A cache with Policy.LocalOnly accepts it only under OpenLocal. Default: none.
	Version func(V) uint64

	// Clone makes the copy of a value that each caller gets. Set it to [Share] if callers never modify values. Default: a deep
	// copy, or none with Policy.LocalOnly. A type that has locks or internal state, such as a protobuf message, is copied by its
	// codec, which is slower.
	Clone func(V) V

	// TTLFor returns the TTL for a value, capped at Policy.TTL and shortened by Policy.Jitter. StaleTTL and
	// RefreshAfter scale in proportion. If it returns zero or less, the value is not cached and the previous
	// entry is removed. If it panics, the value is not cached and Stats.EncodeErrors increases.
	// Default: Policy.TTL.
	TTLFor func(key K, value V) time.Duration

	// Tags returns the tags of a value, such as "category:7", for [Client.InvalidateTags]. It is called
	// for values from both the loader and Redis, so it must depend only on its arguments. For "not found"
	// it receives the zero value. The limit is MaxTags tags of 1,024 bytes each. If it panics, the value
	// is not cached. Set it in every process, because a process without it ignores tag invalidations.
	// Default: none.
	Tags func(key K, value V) []string

	// Cost returns the size of a local entry in bytes. Default: an estimate of its heap size.
	Cost func(V) int64

	// NotFoundError is the driver's error for a missing row, such as gorm.ErrRecordNotFound. A loader's error that
	// wraps it is handled like ErrNotFound. Callers get an error for each missing row that errors.Is matches with both.
	//
	// Default: none. An error that wraps sql.ErrNoRows (as pgx.ErrNoRows does) is then returned to the
	// caller and removes any stale value, but is not cached.
	NotFoundError error

	// NotFound recognizes further errors of a loader that mean a missing row, as ent.IsNotFound does. Callers do not get
	// that error, because a cached result cannot have it. Default: none.
	NotFound func(error) bool

	// BackgroundContext adds the values that the loader needs, such as a tenant, to the context of a load that
	// has no caller, as in refreshes and audits. It derives them from the key, so each key is loaded by a
	// separate call. Only the values of the result are used. That also declares that the key covers those values. A
	// load that finds other ones in its caller's context, or none, is not cached. Default: the context has no values.
	BackgroundContext func(ctx context.Context, key K) context.Context

	// Transient lists the paths that the codec may drop or change, as they are logged: ".Spec.Limit" or
	// ".Rows[].Name". Each covers everything below it. Use it for types whose fields you cannot tag.
	// Default: none.
	Transient []string

	// ExpiresAt is the exact form of TTLFor: it returns the time at which a value expires, such as a token's
	// expiry. Jitter does not apply, and the value is never served stale after that time. The zero time
	// selects TTLFor or Policy.TTL. A time beyond Policy.TTL is capped, except that Set, Add and Replace
	// return an error for it in a cache without a loader. The deadline of a call takes precedence. Default: none.
	ExpiresAt func(key K, value V) time.Time

	// Equal reports whether an audit accepts a cached value in place of the one that it has loaded. Set it if
	// values have volatile fields, such as a view counter, or lists in no fixed order. It gets private copies
	// that it may modify, except with Policy.LocalOnly. In shadow mode, the caller waits for it.
	//
	// Default: all fields are compared. A type with its own encoding, such as time.Time, compares its unexported
	// fields with its Equal or Cmp method. Two times also need the same location.
	Equal func(cached, loaded V) bool

	// Normalize maps every spelling of a key to one, such as strings.ToLower. Set it if the source finds a row
	// under several, as a uuid or case-insensitive column does; otherwise invalidating one spelling leaves the
	// others cached. It applies to every call, feed rule and index, and to the keys that a loader returns. The
	// loader and the other hooks get the normalized key, whereas result maps and KeyErrors have the keys as
	// they were passed.
	//
	// It must return a normalized key unchanged, and all processes need the same function. Default: none.
	Normalize func(K) K
}
