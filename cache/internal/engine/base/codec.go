package base

import (
	"fmt"

	"github.com/go-nearside/nearside/internal/codec"
)

// RoundTrip encodes a value, and decodes the payload into a new row. The error wraps ErrCodec.
func (c *Cache) RoundTrip(source *Row) (payload []byte, decoded *Row, err error) {
	err = codec.Call(func() (err error) {
		payload, err = c.Values.Encode(source)
		return err
	})
	if err != nil {
		return nil, nil, fmt.Errorf("%w: encode: %w", ErrCodec, err)
	}
	decoded, err = c.DecodePayload(c.Keys.Of(source), payload)
	if err != nil {
		return nil, nil, fmt.Errorf("%w: read back: %w", ErrCodec, err)
	}
	return payload, decoded, nil
}

// DecodePayload returns a new row with the value of a payload. A panic of the codec becomes an error.
func (c *Cache) DecodePayload(key Key, payload []byte) (*Row, error) {
	row := c.Values.NewRow(key, nil)
	err := codec.Call(func() error { return c.Values.Decode(row, payload) })
	return row, err
}
