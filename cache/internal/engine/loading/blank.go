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
		return !isBlank(c.Values.Of(row), partsOf(c.Keys.Of(row)), maxBlankDepth)
	})
}

func anyValue(c *base.Cache, out *Loaded, hasData func(*base.Row) bool) bool {
	return slices.ContainsFunc(out.Results, func(result Result) bool {
		// A live object may be in use, so it cannot be examined.
		return result.Err == nil && (c.Kind.LiveObjects || hasData(result.Row))
	})
}

// partsOf returns a key, and the fields of a composite one.
func partsOf(key base.Key) []reflect.Value {
	whole := reflect.ValueOf(key).Elem()
	parts := []reflect.Value{whole}
	for i := 0; whole.Kind() == reflect.Struct && i < whole.NumField(); i++ {
		parts = append(parts, whole.Field(i))
	}
	return parts
}

// maxBlankDepth ends the search in a cyclic value.
const maxBlankDepth = 8

// isBlank reports whether a value holds only zero values, empty collections and ignored values, as the result of a
// constructor does.
func isBlank(v reflect.Value, ignored []reflect.Value, depth int) bool {
	if slices.ContainsFunc(ignored, v.Equal) {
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
	}
	return v.IsZero()
}
