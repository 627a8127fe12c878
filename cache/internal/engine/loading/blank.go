package loading

import (
	"reflect"
	"slices"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
)

// FoundData reports whether a load has returned a value that is not blank, which shows that its loader is not a stub.
func FoundData(c *base.Cache, out *Loaded) bool {
	return anyValue(c, out, func(row *base.Row) bool { return !isBlank(c.Values.Of(row), nil, maxBlankDepth) })
}

// foundMoreThanKeys is FoundData, except that a value may also hold its key and still be blank, like Session{ID: key}.
func foundMoreThanKeys(c *base.Cache, out *Loaded) bool {
	return anyValue(c, out, func(row *base.Row) bool {
		return !isBlank(c.Values.Of(row), partsOf(reflect.ValueOf(c.Keys.Of(row)).Elem()), maxBlankDepth)
	})
}

func anyValue(c *base.Cache, out *Loaded, hasData func(*base.Row) bool) bool {
	return slices.ContainsFunc(out.Results, func(result Result) bool {
		// A live object may be in use, so it cannot be examined.
		return result.Err == nil && (c.Kind.LiveObjects || hasData(result.Row))
	})
}

// partsOf returns a key, and all fields and elements of a composite one.
func partsOf(key reflect.Value) []reflect.Value {
	parts := []reflect.Value{key}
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

// isConversionOf reports whether a value is a part of a key, possibly as another type of string or integer.
func isConversionOf(v, part reflect.Value) bool {
	isBytes := v.Kind() == reflect.Slice && v.Type().Elem().Kind() == reflect.Uint8
	switch {
	case part.Kind() == reflect.String && v.Kind() == reflect.String:
		return v.String() == part.String()
	case part.Kind() == reflect.String && isBytes:
		return string(v.Bytes()) == part.String()
	case isInteger(part) && isInteger(v):
		return bitsOf(v) == bitsOf(part)
	}
	return v.Equal(part)
}

func isInteger(v reflect.Value) bool { return v.CanInt() || v.CanUint() }

func bitsOf(integer reflect.Value) uint64 {
	if integer.CanInt() {
		return uint64(integer.Int())
	}
	return integer.Uint()
}

// maxBlankDepth ends the search in a cyclic value.
const maxBlankDepth = 8

// isBlank reports whether a value holds only zero values, empty collections and ignored values, as the result of a
// constructor does.
func isBlank(v reflect.Value, ignored []reflect.Value, depth int) bool {
	if slices.ContainsFunc(ignored, func(part reflect.Value) bool { return isConversionOf(v, part) }) {
		return true
	}
	switch v.Kind() {
	case reflect.Slice, reflect.Map:
		return v.Len() == 0
	case reflect.Pointer, reflect.Interface:
		if v.IsNil() {
			return true
		}
		return depth > 0 && isBlank(v.Elem(), ignored, depth-1)
	case reflect.Struct:
		for i := range v.NumField() {
			if !isBlank(v.Field(i), ignored, depth) {
				return false
			}
		}
		return true
	case reflect.Array:
		for i := range v.Len() {
			if !isBlank(v.Index(i), ignored, depth) {
				return false
			}
		}
		return true
	}
	return v.IsZero()
}
