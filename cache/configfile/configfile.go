// Package configfile reads and writes the option structs of all nearside packages as JSON or YAML,
// with readable values and strict field names:
//
//	type Settings struct {
//		Users cache.Policy
//		Login ratelimit.Options
//	}
//	var settings configfile.Options[Settings]
//	err := yaml.Unmarshal(data, &settings)
//
// The structs do not have these methods themselves, because a struct that embeds one would inherit
// them and lose its other fields.
package configfile

import (
	"bytes"
	"encoding"
	"encoding/json"
	"fmt"
	"reflect"
	"regexp"
	"strings"
	"time"

	"github.com/go-nearside/nearside/internal/option"
)

// Options wraps an option struct, or a struct or map of them. Errors give the path from there, so wrap
// the whole file if they should name the section. Within another struct, use it as a named field.
//
// Field names are written in snake_case, and read regardless of case, underscores and hyphens; the
// names in json and yaml tags are read too. Unknown or repeated names are errors, except that names
// starting with "x-" are ignored. Absent fields keep their values. Functions, loggers and telemetry
// providers are omitted, and fields tagged "-" are not written.
//
// Durations are written like "90s" or "1d", sizes like "64MiB", and "off" means Off. Numbers may be
// quoted. A number for a duration is in nanoseconds. It is an error below a millisecond, and is otherwise
// reported to slog.Default as a likely mistake. Only text, lists and sections may be empty or null.
type Options[T any] struct{ Value T }

// wrapper identifies an Options within another one.
type wrapper interface{ isOptions() }

func (Options[T]) isOptions() {}

func isWrapper(t reflect.Type) bool {
	// A struct that embeds an Options also has the method.
	return t.Kind() == reflect.Struct && t.Implements(reflect.TypeFor[wrapper]()) && t.NumField() == 1 && !t.Field(0).Anonymous
}

// rootName starts the paths in errors. It omits type arguments.
func rootName[T any]() string {
	name, _, _ := strings.Cut(reflect.TypeFor[T]().Name(), "[")
	return name
}

func join(path string, name any) string { return strings.TrimPrefix(fmt.Sprint(path, ".", name), ".") }

// MarshalJSON implements json.Marshaler.
func (o Options[T]) MarshalJSON() ([]byte, error) {
	return json.Marshal(encode(reflect.ValueOf(&o.Value).Elem()))
}

// MarshalYAML implements the Marshaler interface of the common YAML packages.
func (o Options[T]) MarshalYAML() (any, error) { return encode(reflect.ValueOf(&o.Value).Elem()), nil }

// UnmarshalJSON implements json.Unmarshaler.
func (o *Options[T]) UnmarshalJSON(data []byte) error {
	if json.Valid(data) { // bounds the depth; Decode reports invalid input
		if err := checkRepeats(rootName[T](), newDecoder(data)); err != nil {
			return err
		}
	}
	return o.UnmarshalYAML(newDecoder(data).Decode)
}

func newDecoder(data []byte) *json.Decoder {
	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.UseNumber()
	return decoder
}

// checkRepeats reads one value and rejects repeated names, of which encoding/json would keep the last.
func checkRepeats(path string, decoder *json.Decoder) error {
	first, err := decoder.Token()
	if _, nested := first.(json.Delim); !nested {
		return err
	}
	seen := map[json.Token]bool{}
	for decoder.More() {
		child := path
		if first == json.Delim('{') {
			name, err := decoder.Token()
			if err != nil {
				return err
			}
			child = join(path, name)
			if seen[name] {
				return option.Refuse(child, "repeated", "must appear once")
			}
			seen[name] = true
		}
		if err := checkRepeats(child, decoder); err != nil {
			return err
		}
	}
	_, err = decoder.Token()
	return err
}

// UnmarshalYAML implements the Unmarshaler interface of the common YAML packages.
func (o *Options[T]) UnmarshalYAML(unmarshal func(any) error) error {
	var tree any
	if err := unmarshal(&tree); err != nil {
		return err
	}
	value := o.Value
	if err := decode(rootName[T](), tree, reflect.ValueOf(&value).Elem()); err != nil {
		return err
	}
	o.Value = value
	return nil
}

var (
	durationType = reflect.TypeFor[time.Duration]()
	textType     = reflect.TypeFor[encoding.TextMarshaler]()
	wordBoundary = regexp.MustCompile(`([a-z0-9])([A-Z])`)
)

func snakeCase(name string) string {
	return strings.ToLower(wordBoundary.ReplaceAllString(name, "${1}_$2"))
}

// isData reports whether a type can be represented in a file.
func isData(t reflect.Type) bool {
	switch t.Kind() {
	case reflect.Func, reflect.Pointer, reflect.Interface:
		return false
	case reflect.Slice:
		return isData(t.Elem())
	}
	return true
}

func isStringMap(t reflect.Type) bool {
	return t.Kind() == reflect.Map && t.Key().Kind() == reflect.String && isData(t.Elem())
}

func encode(v reflect.Value) any {
	switch {
	case isWrapper(v.Type()):
		return encode(v.Field(0))
	case v.Type().Implements(textType):
	case v.CanInt() && v.Int() == option.Off, v.CanFloat() && v.Float() == option.Off:
		return "off"
	case v.Type() == durationType:
		return time.Duration(v.Int()).String()
	case v.Kind() == reflect.Slice:
		list := make([]any, v.Len())
		for i := range list {
			list[i] = encode(v.Index(i))
		}
		return list
	case isStringMap(v.Type()):
		object := map[string]any{}
		for key, value := range v.Seq2() {
			object[key.String()] = encode(value)
		}
		return object
	case v.Kind() == reflect.Struct:
		object := map[string]any{}
		for field, value := range v.Fields() {
			omitted := field.Tag.Get("json") == "-" || field.Tag.Get("yaml") == "-"
			settable := field.IsExported() && isData(field.Type)
			if settable && !omitted && !value.IsZero() {
				object[snakeCase(field.Name)] = encode(value)
			}
		}
		return object
	}
	return v.Interface()
}
