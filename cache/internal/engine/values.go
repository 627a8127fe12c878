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
	"github.com/go-nearside/nearside/internal/codec"
	"github.com/go-nearside/nearside/internal/guard"
)

// The functions in this file call the application's codec and hooks, and contain their panics. Their errors are
// redacted, because they may quote a value.

// LossRemedy is the advice for a codec that loses data.
const LossRemedy = "cache a type that the codec preserves, set Hooks.Codec or Policy.LocalOnly, or, if the loss is intended, tag the field `nearside:\"transient\"` or add its path to Hooks.Transient"

// CodecFailure records a value that could not be encoded.
type CodecFailure struct {
	Err error
	At  time.Time
}

// encode sets the payload of a fill, and its entry to a new row with the decoded payload. Callers get that row, so
// that the first read returns the same value as later ones. lost has the paths at which it differs from the source.
// The error wraps ErrCodec, and after a panic also a *guard.PanicError.
func (e *Engine) encode(fill *store.Fill, source *Row) (lost []string, err error) {
	fill.Expires = source.Expires
	if e.policy.LocalOnly {
		fill.Entry = e.values.NewRow(e.keys.Of(source), source)
		return nil, nil
	}
	fill.Nil = e.values.KeepsNil && e.values.Of(source).IsNil()
	if fill.Nil {
		fill.Entry = e.values.NewRow(e.keys.Of(source), nil)
		return nil, nil
	}
	payload, decoded, err := e.roundTrip(source)
	if err != nil {
		e.Counters.EncodeErrors.Add(1)
		e.CodecFailure.Store(&CodecFailure{err, time.Now()})
		return nil, err
	}
	lost, added := e.Losses.Compare(e.values.Of(source), e.values.Of(decoded))
	for _, path := range added {
		e.log.Warn("nearside: codec loses part of the value, so callers receive it incomplete; "+LossRemedy, "type", e.values.Type, "lost", path)
	}
	fill.Payload, fill.Entry = payload, decoded
	return lost, nil
}

// roundTrip encodes a value, and decodes the payload into a new row.
func (e *Engine) roundTrip(source *Row) (payload []byte, decoded *Row, err error) {
	err = codec.Call(func() (err error) {
		payload, err = e.values.Encode(source)
		return err
	})
	if err != nil {
		return nil, nil, fmt.Errorf("%w: encode: %w", ErrCodec, err)
	}
	decoded, err = e.decode(e.keys.Of(source), payload)
	if err != nil {
		return nil, nil, fmt.Errorf("%w: read back: %w", ErrCodec, err)
	}
	return payload, decoded, nil
}

// encodeAnswer is encode for a loaded value. One that cannot be encoded is still returned, unless the codec panicked.
func (e *Engine) encodeAnswer(fill *store.Fill, a *Answer) (ok bool) {
	lost, err := e.encode(fill, a.Row)
	switch {
	case err == nil:
		a.Row, a.lost = fill.Entry, lost
		return true
	case isPanic(err):
		a.Row, a.Err = nil, err
	default:
		e.warnHook("failed to encode a value; it is returned without being cached; if the codec cannot represent its type, change Hooks.Codec or set Policy.LocalOnly", err)
	}
	return false
}

func (e *Engine) decode(key Key, payload []byte) (row *Row, err error) {
	row = e.values.NewRow(key, nil)
	return row, codec.Call(func() error { return e.values.Decode(row, payload) })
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

// hookFailed calls a hook, and counts and logs its panic or the error that hook has derived from its result.
func (e *Engine) hookFailed(message string, hook func() error) (failed bool) {
	guard.Run(hook, func(err error) {
		if isPanic(err) {
			err = codec.Redact(err)
		}
		failed = err != nil
		if failed {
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
