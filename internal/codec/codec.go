// Package codec encodes and decodes cached values.
package codec

import (
	"bytes"
	"encoding/json"
	"io"
	"reflect"
)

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
	return JSON[V]{loose: holdsInterface(reflect.TypeFor[V](), nil), fast: compile(reflect.TypeFor[V]())}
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

// JSON is encoding/json with two differences that prevent silent changes: numbers in interfaces are
// decoded as json.Number, because float64 rounds IDs above 2^53, and invalid UTF-8 is an error.
type JSON[V any] struct {
	loose bool         // V can hold interfaces
	fast  *fastDecoder // nil if V has no fast path
}

const errInvalidUTF8 = Error("JSON cannot store a string that is not valid UTF-8; use another codec")

// Append appends the JSON of v.
func (JSON[V]) Append(dst []byte, v V) ([]byte, error) {
	out, err := json.Marshal(v)
	if err != nil {
		return dst, err
	}
	if replacesText(v, out) {
		return dst, errInvalidUTF8
	}
	if dst == nil {
		return out, nil
	}
	return append(dst, out...), nil
}

// Decode reads JSON.
func (j JSON[V]) Decode(data []byte) (v V, err error) {
	if j.fast != nil && j.fast.read(data, func(pointer reflect.Value) { v = *(*V)(pointer.UnsafePointer()) }) {
		return v, nil
	}
	return j.decodeStandard(data)
}

func (j JSON[V]) decodeStandard(data []byte) (v V, err error) {
	if !j.loose {
		err := json.Unmarshal(data, &v)
		return v, err
	}
	dec := json.NewDecoder(bytes.NewReader(data))
	dec.UseNumber()
	if err := dec.Decode(&v); err != nil {
		return v, err
	}
	if _, err := dec.Token(); err != io.EOF {
		return v, Error("bytes after the JSON value")
	}
	return v, nil
}

// holdsInterface reports whether a value of type t may hold an interface, in which numbers would lose
// their type.
func holdsInterface(t reflect.Type, seen map[reflect.Type]bool) bool {
	if seen[t] {
		return false
	}
	if seen == nil {
		seen = map[reflect.Type]bool{}
	}
	seen[t] = true
	switch t.Kind() {
	case reflect.Interface:
		return true
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
		return holdsInterface(t.Elem(), seen)
	case reflect.Struct:
		for i := range t.NumField() {
			if holdsInterface(t.Field(i).Type, seen) {
				return true
			}
		}
	}
	return false
}
