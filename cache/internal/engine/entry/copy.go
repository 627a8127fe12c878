package entry

import (
	"fmt"
	"reflect"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/internal/codec"
	"github.com/go-nearside/nearside/internal/deepcopy"
)

// No caller has the value of an entry. Each gets a copy from Hooks.Clone, or else from package deepcopy, or else from the codec. A loaded
// value that none of them can copy goes to one caller as it is, and is not cached.

// copies has the functions that replace a value with its copy.
type copies struct {
	complete         func(reflect.Value) error
	withoutTransient func(reflect.Value) error
}

func newCopies(v *base.Values) copies {
	return copies{complete: deepcopy.Plain(v.Type), withoutTransient: deepcopy.Dropping(v.Type, v.Transient)}
}

// keep returns the row that the local tier holds for a value which the codec does not preserve.
func (c *Converter) keep(source *base.Row) (*base.Row, error) {
	if c.Values.Clone == nil {
		row, err := c.copyWith(c.copies.withoutTransient, source)
		if err != nil {
			return nil, err
		}
		return c.copyWith(c.copies.complete, row) // as each hit must
	}
	row := c.Values.NewRow(c.Keys.Of(source), source)
	return row, codec.Call(func() error {
		c.Values.Clone(row)
		return nil
	})
}

func (c *Converter) copyWith(replace func(reflect.Value) error, source *base.Row) (*base.Row, error) {
	row := c.Values.NewRow(c.Keys.Of(source), source)
	return row, replace(c.Values.Of(row))
}

// CanShare reports whether several callers can get the value of a row.
func (c *Converter) CanShare(row *base.Row) bool {
	if row.Decoded() || c.Kind.LiveObjects || c.Values.Clone != nil {
		return true
	}
	_, err := c.copyWith(c.copies.complete, row)
	return err == nil
}

// Copy returns a row with a copy of a value. It reads only what the codec does if that has decoded the value, because callers that
// share it may be initializing the rest.
func (c *Converter) Copy(row *base.Row) (*base.Row, error) {
	if !row.Decoded() {
		return c.copyWith(c.copies.withoutTransient, row)
	}
	if c.Values.KeepsNil && c.Values.Of(row).IsNil() {
		return row, nil
	}
	payload, err := c.encodePayload(row)
	if err == nil {
		row, err = c.decodePayload(c.Keys.Of(row), payload)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: copy: %w", base.ErrCodec, err)
	}
	return row, nil
}
