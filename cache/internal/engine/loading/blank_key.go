package loading

import (
	"fmt"
	"reflect"
	"slices"
	"strconv"
)

// keyParts holds a key, and all fields and elements of a composite one. A stub may copy any of them into its result.
type keyParts []reflect.Value

func partsOf(key reflect.Value) keyParts {
	parts := keyParts{key}
	switch key.Kind() {
	case reflect.Struct:
		for i := range key.NumField() {
			parts = append(parts, partsOf(key.Field(i))...)
		}
	case reflect.Array:
		for i := range key.Len() {
			parts = append(parts, partsOf(key.Index(i))...)
		}
	}
	return parts
}

// has reports whether a value is a part of the key, possibly converted between a string and an integer, bytes or a UUID.
func (k keyParts) has(v reflect.Value) bool {
	if len(k) == 0 {
		return false
	}
	text := textOf(v)
	return slices.ContainsFunc(k, func(part reflect.Value) bool {
		sameText := text != "" && text == textOf(part)
		return sameText || v.Equal(part) || sameBits(v, part) || sameBits(part, v)
	})
}

// sameBits reports whether one value is a signed integer, and the other is its conversion to an unsigned one.
func sameBits(signed, unsigned reflect.Value) bool {
	return signed.CanInt() && unsigned.CanUint() && uint64(signed.Int()) == unsigned.Uint()
}

// textOf returns the usual text of a string, an integer, a byte slice or a UUID, and otherwise "".
func textOf(v reflect.Value) string {
	switch kind := v.Kind(); {
	case kind == reflect.String:
		return v.String()
	case v.CanInt():
		return strconv.FormatInt(v.Int(), 10)
	case v.CanUint():
		return strconv.FormatUint(v.Uint(), 10)
	case kind == reflect.Slice && v.Type().Elem().Kind() == reflect.Uint8:
		return string(v.Bytes())
	case kind == reflect.Array && v.CanConvert(reflect.TypeFor[uuid]()):
		return uuidOf(v).String()
	}
	return ""
}

type uuid [16]byte

// uuidOf copies an array, which cannot be converted if it is in an unexported field.
func uuidOf(array reflect.Value) (id uuid) {
	for i := range id {
		id[i] = byte(array.Index(i).Uint())
	}
	return id
}

func (id uuid) String() string {
	return fmt.Sprintf("%x-%x-%x-%x-%x", id[:4], id[4:6], id[6:8], id[8:10], id[10:])
}
