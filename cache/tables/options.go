package tables

import (
	"cmp"
	"reflect"
	"time"
	"unsafe"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/deepcopy"
)

// Option is an argument of [Wrap]: a [Dependency], or the result of [TTL], [Shared], [AllowStale], [AuditRate], [CacheKey] or [Copy].
type Option interface{ apply(*settings) }

type settings struct {
	dependencies []Dependency
	ttl          time.Duration
	shared       bool
	allowStale   bool
	auditRate    float64 // 0 for the default
	keyFuncs     []*keyFunc
	copyFuncs    []deepcopy.Func
}

type optionFunc func(*settings)

func (f optionFunc) apply(s *settings) { f(s) }

const defaultTTL = 10 * time.Minute

// TTL sets how long a result is cached unless its rows change. The default is 10 minutes.
func TTL(ttl time.Duration) Option { return optionFunc(func(s *settings) { s.ttl = ttl }) }

// Shared also stores results in Redis, as JSON, so that one instance's query serves all, and a restart finds them there. A
// result that JSON would change in any way is not cached, and Check reports it. Give the function a new name when a release
// changes its query. Sets whose feeds follow different databases share no results.
func Shared() Option { return optionFunc(func(s *settings) { s.shared = true }) }

// AllowStale keeps using the cache during an outage. Results can then be stale for the TTL while the feed is down, and
// for cache.Config.DegradedTTL while Redis is.
func AllowStale() Option { return optionFunc(func(s *settings) { s.allowStale = true }) }

// AuditRate sets the fraction of hits that are compared with the database, to find wrong declarations. With 0 or cache.Off,
// none are. The default is 0.02, unless the TTL is below 15 seconds.
//
// A sampled caller runs the original, and gets that result. Audits begin ten seconds after the function's first hit, with gaps that
// double up to that rate. At most 40 a minute begin, and fewer if the query takes over 75 ms. A result that differs, and is still
// cached eight seconds later although the feed has caught up, is invalidated, logged and reported by Check. After two of those with
// pgfeed or mysqlfeed, the process stops caching the function for ten minutes, and for twice as long each further time.
func AuditRate(rate float64) Option {
	return optionFunc(func(s *settings) { s.auditRate = cmp.Or(rate, cache.Off) })
}

// CacheKey replaces the context, or each argument of the type A, with the key that a function computes from it. The other
// arguments are still compared by value. If the function returns false, the call reaches the database, as under cache.Bypass.
//
//	tables.CacheKey(func(ctx context.Context) (string, bool) { return tenantOf(ctx), !inTransaction(ctx) })
//	tables.CacheKey(func(db DBTX) (struct{}, bool) { _, isPool := db.(*sql.DB); return struct{}{}, isPool })
//	tables.CacheKey(func(u *User) (*User, bool) { return &User{ID: u.ID}, true })
//
// Calls with equal keys must have equal results. The original still gets the caller's own argument, and has returned when the
// wrapped function does. The option can be passed to several calls of [Wrap], and a context can have several.
//
// A function for the context declares the values that it looks up. A call whose original reads any other value of its context, or
// a transaction, is not cached; see cache.Client.AllowContextKey.
//
// cachetest.Verify skips a call unless its keys, in place of the arguments and with an empty context, make the same call.
func CacheKey[A, K any](key func(A) (_ K, cacheable bool)) Option {
	k := &keyFunc{input: reflect.TypeFor[A](), output: reflect.TypeFor[K](), identity: *(*unsafe.Pointer)(unsafe.Pointer(&key))}
	if key != nil {
		k.of = func(v reflect.Value) (reflect.Value, bool) {
			input, _ := reflect.TypeAssert[A](v) // it fails only for a nil interface
			output, cacheable := key(input)
			return reflect.ValueOf(&output).Elem(), cacheable
		}
	}
	return optionFunc(func(s *settings) { s.keyFuncs = append(s.keyFuncs, k) })
}

// keyFunc is the function of a CacheKey.
type keyFunc struct {
	input, output reflect.Type
	identity      unsafe.Pointer // unlike the address of its code, it tells closures apart
	of            func(reflect.Value) (key reflect.Value, cacheable bool)
}

// Copy copies the parts of a result that have the type T with a function, as types with locks or internal state need. T is a
// pointer, a struct or an interface that those implement. Copy(proto.Clone) thus covers every protobuf message, at any depth.
//
// For a handle that all results share, return the same pointer. The function gets no nil pointers. It must not modify its
// input, which it can get in several goroutines at once.
func Copy[T any](clone func(T) T) Option {
	f := deepcopy.Func{Type: reflect.TypeFor[T]()}
	if clone != nil {
		f.Copy = func(v reflect.Value) reflect.Value {
			input, _ := reflect.TypeAssert[T](v)
			return reflect.ValueOf(clone(input))
		}
	}
	return optionFunc(func(s *settings) { s.copyFuncs = append(s.copyFuncs, f) })
}
