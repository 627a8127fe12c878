// Package codec encodes and decodes cached values, and compares them with the originals.
package codec

import "reflect"

// Codec encodes and decodes values of one type. Its methods must be safe for concurrent use.
type Codec[V any] interface {
	// Append appends the bytes of v to dst and returns the extended slice.
	Append(dst []byte, v V) ([]byte, error)
	// Decode decodes a value. It must not retain data.
	Decode(data []byte) (V, error)
}

// Default returns the default codec, which stores []byte and string unchanged and everything else as JSON.
func Default[V any]() Codec[V] {
	switch any((*V)(nil)).(type) {
	case *[]byte:
		return any(Bytes{}).(Codec[V])
	case *string:
		return any(Text{}).(Codec[V])
	}
	return JSON[V]{newJSONType(reflect.TypeFor[V]())}
}

// Bytes stores a []byte as it is.
type Bytes struct{}

// Append appends v.
func (Bytes) Append(dst, v []byte) ([]byte, error) { return append(dst, v...), nil }

// Decode returns a copy of data that is never nil.
func (Bytes) Decode(data []byte) ([]byte, error) { return append([]byte{}, data...), nil }

// Text stores a string as it is.
type Text struct{}

// Append appends v.
func (Text) Append(dst []byte, v string) ([]byte, error) { return append(dst, v...), nil }

// Decode returns data as a string.
func (Text) Decode(data []byte) (string, error) { return string(data), nil }
