// Package entry turns values into entries and back. It calls the application's codec and hooks, and contains their
// panics. Their errors are redacted, because they may quote a value.
//
// A value becomes an entry in four steps: Encode, Admit, CheckTags and Cost. A reader calls ResolveTags and Decode.
package entry

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/tiers"
	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/cache/internal/lookups"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/codec"
)

// Converter converts the values of one cache, and remembers the defects of its codec.
type Converter struct {
	*base.Cache
	tiers *tiers.Tiers

	sizes      *local.Sizes
	losses     codec.LossDetector
	failure    atomic.Pointer[CodecFailure]
	warnedCost atomic.Bool
}

// NewConverter returns the Converter of a cache.
func NewConverter(t *tiers.Tiers) *Converter {
	c := &Converter{Cache: t.Cache, tiers: t, sizes: local.NewSizes(t.Values.RowSize)}
	c.losses.Ignored = t.Values.Transient
	return c
}

// LossRemedy is the advice for a codec that loses data.
const LossRemedy = "cache a type that the codec preserves, set Hooks.Codec or Policy.LocalOnly, or, if the loss is intended, tag the field `nearside:\"transient\"` or add its path to Hooks.Transient"

// LostPaths returns the parts of the value type that the codec has changed or dropped.
func (c *Converter) LostPaths() []string { return c.losses.Paths() }

// CodecFailure records a value that could not be encoded.
type CodecFailure struct {
	Err error
	At  time.Time
}

// LastFailure returns the most recent failure to encode a value, or nil.
func (c *Converter) LastFailure() *CodecFailure { return c.failure.Load() }

// Encode returns the fill for a value. Its entry is a new row with the decoded payload. Callers get that row, so that
// the first read returns the same value as later ones. lost has the paths at which it differs from the source.
// The error wraps ErrCodec, and after a panic also a *guard.PanicError.
func (c *Converter) Encode(source *base.Row) (fill store.Fill, lost []string, err error) {
	fill, lost, err = c.encode(source)
	if err == nil && !c.Kind.OnlyCopies { // a load replaces this with its own
		c.SetLookups(&fill, c.Lookups.OfWrites())
	}
	return fill, lost, err
}

// SetLookups limits the entry of a fill to the callers that lack some context keys.
func (c *Converter) SetLookups(fill *store.Fill, keys lookups.Set) {
	fill.Entry.Lookups = keys
	fill.Lookups = c.Lookups.SignatureOf(keys)
}

func (c *Converter) encode(source *base.Row) (fill store.Fill, lost []string, err error) {
	key := c.Keys.Of(source)
	fill.Expires = source.Expires
	switch {
	case c.Kind.LiveObjects:
		fill.Entry = c.Values.NewRow(key, source)
		return fill, nil, nil
	case c.Values.KeepsNil && c.Values.Of(source).IsNil():
		fill.Entry = c.Values.NewRow(key, nil)
		fill.Nil = true
		return fill, nil, nil
	}

	fill.Payload, fill.Entry, err = c.roundTrip(key, source)
	if err != nil {
		c.Counters.EncodeErrors.Add(1)
		c.failure.Store(&CodecFailure{Err: err, At: time.Now()})
		return fill, nil, err
	}

	lost, added := c.losses.Compare(c.Values.Of(source), c.Values.Of(fill.Entry))
	for _, path := range added {
		c.Log.Warn("nearside: codec loses part of the value, so callers receive it incomplete; "+LossRemedy, "type", c.Values.Type, "lost", path)
	}
	return fill, lost, nil
}

// roundTrip encodes a value, and decodes the payload into a new row.
func (c *Converter) roundTrip(key base.Key, source *base.Row) (payload []byte, decoded *base.Row, err error) {
	err = codec.Call(func() (err error) {
		payload, err = c.Values.Encode(source)
		return err
	})
	if err != nil {
		return nil, nil, fmt.Errorf("%w: encode: %w", base.ErrCodec, err)
	}
	decoded, err = c.decodePayload(key, payload)
	if err != nil {
		return nil, nil, fmt.Errorf("%w: read back: %w", base.ErrCodec, err)
	}
	return payload, decoded, nil
}

// Admit sets the TTLs and the version of an encoded value. It reports false if the value must not be stored.
func (c *Converter) Admit(fill *store.Fill) bool {
	if int64(len(fill.Payload)) > c.Policy.MaxValueBytes {
		first := c.Counters.TooLarge.Add(1) == 1
		if first {
			c.Log.Warn("nearside: value exceeds Policy.MaxValueBytes and is returned without being cached", "bytes", len(fill.Payload), "most", c.Policy.MaxValueBytes)
		}
		return false
	}
	fill.Version = c.VersionOf(fill.Entry)
	return c.setLifetime(fill)
}

func (c *Converter) decodePayload(key base.Key, payload []byte) (*base.Row, error) {
	row := c.Values.NewRow(key, nil)
	err := codec.Call(func() error { return c.Values.Decode(row, payload) })
	return row, err
}
