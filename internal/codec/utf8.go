package codec

import (
	"bytes"
	"encoding/json"
	"reflect"
	"strings"
	"unicode/utf8"
)

// replacement is what encoding/json writes in place of invalid UTF-8. Valid text can contain it too.
const replacement = string(utf8.RuneError)

// hasReplacement reports whether JSON may contain the replacement character. Other encoders, which a marshal method may
// use, write it as an escape.
func hasReplacement(out []byte) bool {
	return bytes.Contains(out, []byte(replacement)) || bytes.Contains(out, []byte(`\ufffd`))
}

// maxJSONDepth is the nesting that encoding/json can decode. Deeper values count as invalid.
const maxJSONDepth = 10_000

// hasInvalidUTF8 reports whether a value contains text that JSON would change. custom is true within a
// type that has a marshal method and cannot be decoded. That method may also encode unexported fields and byte slices as text.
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
		pointer := addressOfCopy(v)
		if marshalsJSON(pointer.Type()) {
			out, err := json.Marshal(pointer.Interface())
			if err == nil && !hasReplacement(out) {
				return false
			}
			decoded := reflect.New(v.Type())
			if err == nil && json.Unmarshal(out, decoded.Interface()) == nil {
				return wasReplaced(v, decoded.Elem(), depth)
			}
			custom = true
		} else if text, ok := marshalText(pointer); ok {
			return !utf8.Valid(text)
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

// wasReplaced reports whether invalid UTF-8 in before has become the replacement character in after, its decoded copy.
// It visits only the parts that after has, because the others are not stored and may be shared with other goroutines.
func wasReplaced(before, after reflect.Value, depth int) bool {
	switch {
	case !before.IsValid(), !after.IsValid(), after.IsZero():
		return false
	case depth > maxJSONDepth:
		return true
	case before.Type() != after.Type(): // in an interface
		return hasInvalidUTF8(before, false, depth+1)
	}
	switch before.Kind() {
	case reflect.String:
		return isReplacedText(before.String(), after.String())
	case reflect.Pointer:
		return before.Pointer() != after.Pointer() && wasReplaced(before.Elem(), after.Elem(), depth+1)
	case reflect.Interface:
		return wasReplaced(before.Elem(), after.Elem(), depth+1)
	case reflect.Struct:
		for i := range before.NumField() {
			if wasReplaced(before.Field(i), after.Field(i), depth+1) {
				return true
			}
		}
	case reflect.Slice, reflect.Array:
		if before.Kind() == reflect.Slice && before.Type().Elem().Kind() == reflect.Uint8 {
			return isReplacedText(string(before.Bytes()), string(after.Bytes()))
		}
		for i := range min(before.Len(), after.Len()) {
			if wasReplaced(before.Index(i), after.Index(i), depth+1) {
				return true
			}
		}
	case reflect.Map:
		if before.Pointer() == after.Pointer() {
			return false
		}
		for key, element := range before.Seq2() {
			decoded := after.MapIndex(key)
			keyChanged := !decoded.IsValid() && hasInvalidUTF8(key, false, depth+1)
			if keyChanged || wasReplaced(element, decoded, depth+1) {
				return true
			}
		}
	}
	return false
}

func isReplacedText(before, after string) bool {
	return !utf8.ValidString(before) && utf8.ValidString(after) && strings.Contains(after, replacement)
}

// addressOfCopy returns a pointer to a copy of v, which has all methods of its type.
func addressOfCopy(v reflect.Value) reflect.Value {
	p := reflect.New(v.Type())
	p.Elem().Set(v)
	return p
}
