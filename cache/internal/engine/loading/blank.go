package loading

import (
	"reflect"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
)

// FoundData reports whether a load has returned a value that is not blank, which shows that its loader is not a stub.
func FoundData(c *base.Cache, out *Loaded) bool {
	for _, result := range out.Results {
		if result.Err != nil {
			continue
		}
		// A live object may be in use, so it cannot be examined.
		if c.Kind.LiveObjects || !isBlank(c.Values.Of(result.Row), maxBlankDepth) {
			return true
		}
	}
	return false
}

// maxBlankDepth ends the search in a cyclic value.
const maxBlankDepth = 8

// isBlank reports whether a value holds only zero values and empty collections, as the result of a constructor does.
func isBlank(v reflect.Value, depth int) bool {
	switch v.Kind() {
	case reflect.Slice, reflect.Map:
		return v.Len() == 0
	case reflect.Pointer, reflect.Interface:
		if v.IsNil() {
			return true
		}
		return depth > 0 && isBlank(v.Elem(), depth-1)
	case reflect.Struct:
		for i := range v.NumField() {
			if !isBlank(v.Field(i), depth) {
				return false
			}
		}
		return true
	}
	return v.IsZero()
}
