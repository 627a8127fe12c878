package codec

import (
	"bytes"
	"encoding/json"
	"io"
	"reflect"
)

// JSON is encoding/json, followed by notes on what JSON cannot express; see notes.go. Without a note, a number in an interface
// is decoded as a json.Number, because float64 rounds IDs above 2^53.
type JSON[V any] struct{ of *jsonType }

// Append appends the JSON of v.
func (j JSON[V]) Append(dst []byte, v V) ([]byte, error) { return j.of.append(dst, &v) }

// Decode reads JSON.
func (j JSON[V]) Decode(data []byte) (v V, err error) {
	err = j.of.decode(data, &v)
	return v, err
}

// jsonType is the part of JSON without type parameters. It takes pointers, so that the methods of pointer receivers are called.
type jsonType struct {
	holdsInterface bool
	formerKeys     []formerKey
}

func newJSONType(t reflect.Type) *jsonType {
	j := new(jsonType)
	for p := range partsOf(t, nil) {
		j.holdsInterface = j.holdsInterface || p.Type.Kind() == reflect.Interface
		if key, changed := formerKeyOf(p.field); changed {
			j.formerKeys = append(j.formerKeys, key)
		}
	}
	return j
}

func (j *jsonType) append(dst []byte, pointer any) ([]byte, error) {
	notes, err := takeNotes(reflect.ValueOf(pointer).Elem())
	if err != nil {
		return dst, err
	}
	out, err := json.Marshal(pointer)
	if err != nil {
		return dst, err
	}
	if dst != nil {
		out = append(dst, out...)
	}
	return notes.append(out), nil
}

func (j *jsonType) decode(data []byte, pointer any) error {
	data, notes := cutNotes(data)
	unmarshal := json.Unmarshal
	if j.holdsInterface && !notes.floats() {
		unmarshal = unmarshalNumbers
	}
	err := unmarshal(data, pointer)
	if err != nil {
		return err
	}
	for _, key := range j.formerKeys {
		data, err = key.recover(data, pointer, unmarshal)
		if err != nil {
			return err
		}
	}
	notes.apply(reflect.ValueOf(pointer).Elem())
	return nil
}

// unmarshalNumbers is json.Unmarshal with json.Number in interfaces.
func unmarshalNumbers(data []byte, pointer any) error {
	dec := json.NewDecoder(bytes.NewReader(data))
	dec.UseNumber()
	if err := dec.Decode(pointer); err != nil {
		return err
	}
	if _, err := dec.Token(); err != io.EOF {
		return Error("bytes after the JSON value")
	}
	return nil
}

// SameJSON reports whether two encodings of the default codec are equal, apart from their notes.
func SameJSON(a, b []byte) bool {
	return bytes.Equal(bytes.TrimRight(a, noteDigits), bytes.TrimRight(b, noteDigits))
}
