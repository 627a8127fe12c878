// Package entry turns values into entries and back. It calls the application's codec and hooks, and contains their
// panics. Their errors are redacted, because they may quote a value.
//
// A value becomes an entry in four steps: Encode, Admit, CheckTags and Cost. A reader calls ResolveTags and Decode.
package entry

import (
	"fmt"
	"sync/atomic"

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

	sizes       *local.Sizes
	copies      copies
	omitsFields bool // JSON does, although they are not transient
	defects     defects
	warnedCost  atomic.Bool
}

// NewConverter returns the Converter of a cache.
func NewConverter(t *tiers.Tiers) *Converter {
	return &Converter{
		Cache:       t.Cache,
		tiers:       t,
		sizes:       local.NewSizes(t.Values.RowSize),
		copies:      newCopies(&t.Values),
		omitsFields: t.Values.JSON && codec.OmitsFields(t.Values.Type, t.Values.Transient),
	}
}

// Encode returns the fill for a value that can be loaded again. Its entry is a new row with an equal value, which no caller has: the decoded
// payload, or else a copy that stays in the local tier. The error wraps ErrCodec, and after a panic also a *guard.PanicError.
func (c *Converter) Encode(source *base.Row) (store.Fill, error) {
	fill, changes, err := c.roundTrip(source)
	if base.IsPanic(err) {
		return fill, c.fail(err)
	}
	if err == nil && len(changes.All) == 0 {
		return fill, nil
	}
	if err == nil {
		err = changeError(changes.All)
	}

	kept, copyErr := c.keep(source)
	if copyErr != nil {
		return fill, c.fail(fmt.Errorf("%w, and it cannot be copied: %w", err, copyErr))
	}
	c.noteDefect(err, changes.All)
	return store.Fill{Entry: kept, Expires: source.Expires, LocalOnly: true}, nil
}

// EncodeWritten is Encode for the value of a write. If that is the only copy, all processes need it, so it is stored despite a
// harmless difference, and a loss is an error.
func (c *Converter) EncodeWritten(source *base.Row) (store.Fill, error) {
	if !c.Kind.OnlyCopies {
		fill, err := c.Encode(source)
		if err == nil {
			c.SetLookups(&fill, c.Lookups.OfWrites())
		}
		return fill, err
	}

	fill, changes, err := c.roundTrip(source)
	if err == nil && len(changes.Lost) > 0 {
		err = changeError(changes.Lost)
		if c.Values.JSON {
			err = fmt.Errorf("%w; JSON omits hidden fields, replaces invalid UTF-8, and turns bytes, times and structs in an interface into text or maps", err)
		}
	}
	if err != nil {
		return fill, c.fail(err)
	}
	return fill, nil
}

// SetLookups limits the entry of a fill to the callers that lack some context keys.
func (c *Converter) SetLookups(fill *store.Fill, keys lookups.Set) {
	fill.Entry.Lookups = keys
	fill.Lookups = c.Lookups.SignatureOf(keys)
}

// roundTrip encodes a value, decodes the payload into a new row, and compares the two. A live object passes as it is.
func (c *Converter) roundTrip(source *base.Row) (fill store.Fill, changes codec.Changes, err error) {
	key := c.Keys.Of(source)
	fill.Expires = source.Expires
	switch {
	case c.Kind.LiveObjects:
		fill.Entry = c.Values.NewRow(key, source)
		return fill, changes, nil
	case c.Values.KeepsNil && c.Values.Of(source).IsNil():
		fill.Entry = c.zeroRow(key)
		fill.Nil = true
		return fill, changes, nil
	}

	fill.Payload, err = c.encodePayload(source)
	if err != nil {
		return fill, changes, fmt.Errorf("%w: encode: %w", base.ErrCodec, err)
	}
	fill.Entry, err = c.decodePayload(key, fill.Payload)
	if err != nil {
		return fill, changes, fmt.Errorf("%w: read back: %w", base.ErrCodec, err)
	}
	return fill, codec.Compare(c.Values.Of(source), c.Values.Of(fill.Entry), c.Values.Transient), nil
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

func (c *Converter) encodePayload(row *base.Row) (payload []byte, err error) {
	err = codec.Call(func() (err error) {
		if !c.Values.JSON { // the default codec makes this check itself
			err = codec.CheckAcyclic(c.Values.Of(row), c.Values.CodecName)
		}
		if err == nil {
			payload, err = c.Values.Encode(row)
		}
		return err
	})
	return payload, err
}

func (c *Converter) decodePayload(key base.Key, payload []byte) (*base.Row, error) {
	row := c.zeroRow(key)
	err := codec.Call(func() error { return c.Values.Decode(row, payload) })
	return row, err
}

// zeroRow returns the row for an entry without a payload.
func (c *Converter) zeroRow(key base.Key) *base.Row {
	row := c.Values.NewRow(key, nil)
	row.SetDecoded()
	return row
}
