package engine

import (
	"fmt"
	"math"
	"reflect"
	"time"
	"unsafe"

	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/cache/internal/validity"
	"github.com/go-nearside/nearside/internal/guard"
)

// The functions in this file call the application's codec and hooks, and contain their panics.

// LossRemedy is the advice for a codec that loses data.
const LossRemedy = "cache a type that the codec preserves, set Hooks.Codec or Policy.LocalOnly, or, if the loss is intended, tag the field `nearside:\"transient\"` or add its path to Hooks.Transient"

// CodecFailure records a value that could not be encoded.
type CodecFailure struct {
	Err error
	At  time.Time
}

// encode sets the payload of a fill, and its entry to a new row with the decoded payload. Callers get that row, so
// that the first read returns the same value as later ones. The error is a *guard.PanicError or wraps ErrCodec.
func (e *Engine) encode(fill *store.Fill, source *Row) (err error) {
	if fill.Expires = source.Expires; e.policy.LocalOnly {
		fill.Entry = e.values.NewRow(e.keys.Of(source), source)
		return nil
	}
	decoded := e.values.NewRow(e.keys.Of(source), nil)
	if fill.Nil = e.values.KeepsNil && e.values.Of(source).IsNil(); !fill.Nil {
		guard.Run(func() (err error) {
			if fill.Payload, err = e.values.Encode(source); err != nil {
				return fmt.Errorf("%w: encode: %w", ErrCodec, err)
			}
			if err = e.values.Decode(decoded, fill.Payload); err != nil {
				return fmt.Errorf("%w: read back: %w", ErrCodec, err)
			}
			return nil
		}, func(failure error) { err = failure })
	}
	if err != nil {
		e.Counters.EncodeErrors.Add(1)
		e.CodecFailure.Store(&CodecFailure{err, time.Now()})
		return err
	}
	for _, path := range e.Losses.Compare(e.values.Of(source), e.values.Of(decoded)) {
		e.log.Warn("nearside: codec loses part of the value, so callers receive it incomplete; "+LossRemedy, "type", e.values.Type, "lost", path)
	}
	fill.Entry = decoded
	return nil
}

// encodeAnswer is encode for a loaded value. One that cannot be encoded is still returned, unless the codec panicked.
func (e *Engine) encodeAnswer(fill *store.Fill, a *Answer) (ok bool) {
	switch err := e.encode(fill, a.Row); {
	case err == nil:
		a.Row = fill.Entry
		return true
	case isPanic(err):
		a.Row, a.Err = nil, err
	default:
		e.warnHook("failed to encode a value; it is returned without being cached; set Hooks.Codec or Policy.LocalOnly if JSON cannot represent its type", err)
	}
	return false
}

func (e *Engine) decode(key Key, payload []byte) (row *Row, err error) {
	row = e.values.NewRow(key, nil)
	guard.Run(func() error { return e.values.Decode(row, payload) }, func(failure error) { err = failure })
	return row, err
}

// decodeLookup returns an encoded entry as a row with all fields set except for its tags and lifetime.
func (e *Engine) decodeLookup(key Key, l *store.Lookup) (row *Row, payload []byte, err error) {
	payload, ok, err := l.Payload()
	if ok && err == nil {
		row, err = e.decode(key, payload)
	} else {
		row = e.values.NewRow(key, nil)
	}
	row.Negative, row.Loaded, row.Origin, row.Digest = l.Negative(), l.Loaded(), l.Origin(), l.Digest(payload)
	return row, payload, err
}

// hookFailed counts and logs a hook's error, if there is one.
func (e *Engine) hookFailed(message string, hook func() error) (failed bool) {
	guard.Run(hook, func(err error) {
		if failed = err != nil; failed {
			e.Counters.EncodeErrors.Add(1)
			e.warnHook(message, err)
		}
	})
	return failed
}

// version returns the version of a value, or 0 if it has none.
func (e *Engine) version(row *Row) (version uint64) {
	if e.values.Version != nil {
		e.hookFailed("Hooks.Version panicked; the value is treated as unversioned", func() error { version = e.values.Version(row); return nil })
	}
	return version
}

// admit sets the TTLs and the version of an encoded value. It reports false if the value must not be stored.
func (e *Engine) admit(fill *store.Fill) bool {
	p := &e.policy
	if int64(len(fill.Payload)) > p.MaxValueBytes {
		if e.Counters.TooLarge.Add(1) == 1 {
			e.log.Warn("nearside: value exceeds Policy.MaxValueBytes and is returned without being cached", "bytes", len(fill.Payload), "most", p.MaxValueBytes)
		}
		return false
	}
	fill.Version = e.version(fill.Entry)
	return e.setLifetime(fill)
}

// cost returns the size of an entry in the local tier. It must be called before any caller has the value, whose type
// may initialize fields lazily. A Cost hook that panics makes the entry too large to keep.
func (e *Engine) cost(t *target, row *Row, payload []byte) int64 {
	if e.Local == nil {
		return 0
	}
	deps, own := dependenciesOf(row.Tags)
	if e.values.Cost != nil && !row.Negative {
		cost := int64(math.MaxInt64)
		guard.Run(func() error { cost = max(0, e.values.Cost(row)); return nil }, func(error) {})
		cost = max(cost, cost+int64(deps.bytes())) // the sum may overflow
		if e.policy.LocalOnly && !e.Local.Fits(cost) && !e.warnedCost.Swap(true) {
			e.log.Warn("nearside: live object exceeds LocalBytes and is rebuilt on every read", "bytes", cost, "limit", e.policy.LocalBytes)
		}
		return cost
	}
	key := len(t.Physical) - len(e.keys.Prefix)
	if e.keys.Hooked { // the encoding may be a digest
		key = int(local.Retained(reflect.ValueOf(t.Key).Elem()))
	}
	if key += deps.bytes(); own != nil {
		key += int(unsafe.Sizeof(validity.Tagged{})) + 8*own.Len()
	}
	if e.policy.LocalOnly && !row.Negative {
		return localOnlyCost + int64(key)
	}
	return e.sizes.Of(e.values.Of(row), key, len(payload), func() reflect.Value {
		if again, err := e.decode(t.Key, payload); err == nil {
			return e.values.Of(again)
		}
		return reflect.Value{}
	})
}
