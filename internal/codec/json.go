package codec

import (
	"bytes"
	"encoding/json"
	"io"
	"reflect"
	"strings"
	"unicode"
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

func (j *jsonType) decode(data []byte, pointer any) (err error) {
	data, notes := cutNotes(data)
	if j.holdsInterface && !notes.floats() {
		err = unmarshalNumbers(data, pointer)
	} else {
		err = json.Unmarshal(data, pointer)
	}
	if err != nil {
		return err
	}
	notes.apply(reflect.ValueOf(pointer).Elem())
	return j.checkFormerKeys(data, pointer)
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

// formerKey is the key under which Go 1.26 has stored a field, if later versions ignore that key.
type formerKey struct {
	text  []byte // with its quotes and the colon
	inMap bool   // the field is now an embedded map, which would take the key for one of its own
}

func formerKeyOf(f reflect.StructField) (key formerKey, changed bool) {
	name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
	rejected := strings.ContainsFunc(name, func(r rune) bool {
		return !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune("!#$%&()*+-./:;<=>?@[]^_{|}~ ", r)
	})
	embedded := name == "" && strings.Contains(options, "embed")
	if !rejected && !embedded {
		return formerKey{}, false
	}
	return formerKey{text: []byte(`"` + f.Name + `":`), inMap: embedded && f.Type.Kind() != reflect.Struct && f.Type.Kind() != reflect.Pointer}, true
}

const errFormerKey = Error("the value was stored by Go 1.26, which has another key for a field because of its json tag; write the value again")

// checkFormerKeys fails if the decoder has skipped such a key, and so left its field zero.
func (j *jsonType) checkFormerKeys(data []byte, decoded any) error {
	for _, key := range j.formerKeys {
		stored := bytes.Count(data, key.text)
		if stored == 0 {
			continue
		}
		again, err := json.Marshal(decoded)
		if err != nil {
			return err
		}
		if key.inMap || bytes.Count(again, key.text) < stored {
			return errFormerKey
		}
	}
	return nil
}
