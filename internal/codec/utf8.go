package codec

import (
	"bytes"
	"encoding"
	"encoding/json"
	"reflect"
	"unicode/utf8"
)

// hasReplacementEscape reports whether JSON contains the escape \ufffd. encoding/json writes it in place
// of invalid UTF-8, but also copies it from the output of a json.Marshaler such as json.RawMessage.
func hasReplacementEscape(out []byte) bool {
	for {
		i := bytes.Index(out, []byte(`\ufffd`))
		if i < 0 {
			return false
		}
		backslashes := 1
		for i-backslashes >= 0 && out[i-backslashes] == '\\' {
			backslashes++
		}
		if backslashes%2 == 1 {
			return true
		}
		out = out[i+1:]
	}
}

// maxJSONDepth is the nesting that encoding/json can decode. Deeper values count as invalid.
const maxJSONDepth = 10_000

// hasInvalidUTF8 reports whether a value contains text that JSON would change. custom is true within a
// json.Marshaler, which may also encode unexported fields and byte slices as text.
func hasInvalidUTF8(v reflect.Value, custom bool, depth int) bool {
	if depth > maxJSONDepth {
		return true
	}
	switch kind := v.Kind(); {
	case kind == reflect.Invalid:
		return false
	case kind == reflect.Pointer, kind == reflect.Interface:
		if !v.CanInterface() { // an unexported pointer may lead to cycles or shared memory, so assume the worst
			return !v.IsNil()
		}
		return hasInvalidUTF8(v.Elem(), custom, depth+1)
	case v.CanInterface() && reflect.PointerTo(v.Type()).NumMethod() > 0:
		switch m := addressOfCopy(v).Interface().(type) {
		case json.Marshaler:
			if out, err := m.MarshalJSON(); err == nil && !hasReplacementEscape(out) {
				return false
			}
			custom = true
		case encoding.TextMarshaler:
			if text, err := m.MarshalText(); err == nil {
				return !utf8.Valid(text)
			}
		}
	}
	switch v.Kind() {
	case reflect.String:
		return !utf8.ValidString(v.String())
	case reflect.Struct:
		for i := range v.NumField() {
			f := v.Type().Field(i)
			inJSON := (f.IsExported() || f.Anonymous) && f.Tag.Get("json") != "-"
			encoded := custom || inJSON
			field := v.Field(i)
			if f.Anonymous && field.Kind() == reflect.Pointer { // its exported fields are encoded even if its type is unexported
				field = field.Elem()
			}
			if encoded && hasInvalidUTF8(field, custom, depth+1) {
				return true
			}
		}
	case reflect.Slice, reflect.Array, reflect.Map:
		if v.Kind() == reflect.Slice && v.Type().Elem().Kind() == reflect.Uint8 {
			return custom && !utf8.Valid(v.Bytes())
		}
		for key, element := range v.Seq2() {
			if hasInvalidUTF8(key, custom, depth+1) || hasInvalidUTF8(element, custom, depth+1) {
				return true
			}
		}
	}
	return false
}

// addressOfCopy returns a pointer to a copy of v, which has all methods of its type.
func addressOfCopy(v reflect.Value) reflect.Value {
	p := reflect.New(v.Type())
	p.Elem().Set(v)
	return p
}
