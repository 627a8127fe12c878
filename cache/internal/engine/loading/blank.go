package loading

import (
	"reflect"
	"slices"
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
)

// FoundData reports whether a load has returned a value that is not blank, which shows that its loader is not a stub. Any
// live object counts, because it may be in use and so cannot be examined.
func FoundData(c *base.Cache, out *Loaded) bool {
	return anyValue(out, func(row *base.Row) bool { return c.Kind.LiveObjects || !isBlank(c.Values.Of(row), nil) })
}

// foundMoreThanKeys is like FoundData, but a value may also hold its key and still be blank, like Session{ID: key}. So is
// the zero value of a live object, which refers to nothing that could be in use.
func foundMoreThanKeys(c *base.Cache, out *Loaded) bool {
	return anyValue(out, func(row *base.Row) bool {
		if c.Kind.LiveObjects {
			return !c.Values.Of(row).IsZero()
		}
		return !isBlank(c.Values.Of(row), partsOf(reflect.ValueOf(c.Keys.Of(row)).Elem()))
	})
}

func anyValue(out *Loaded, hasData func(*base.Row) bool) bool {
	return slices.ContainsFunc(out.Results, func(result Result) bool { return result.Err == nil && hasData(result.Row) })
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

// isBlank reports whether a value holds only zero values, empty collections and ignored values, as the result of a
// constructor does.
func isBlank(v reflect.Value, ignored []reflect.Value) bool {
	search := dataSearch{ignored: ignored, visited: map[reference]bool{}}
	return !search.finds(v)
}

// dataSearch looks for anything in a value that is not blank.
type dataSearch struct {
	ignored []reflect.Value
	visited map[reference]bool // ends the search in a cyclic value
}

// reference identifies a pointer. A struct and its first field differ only in their type.
type reference struct {
	address uintptr
	typ     reflect.Type
}

func (s *dataSearch) finds(v reflect.Value) bool {
	if slices.ContainsFunc(s.ignored, func(part reflect.Value) bool { return isConversionOf(v, part) }) {
		return false
	}
	switch v.Kind() {
	case reflect.Slice, reflect.Map:
		return v.Len() > 0
	case reflect.Chan, reflect.Func: // no row holds these
		return false
	case reflect.Interface:
		return !v.IsNil() && s.finds(v.Elem())
	case reflect.Pointer:
		return !v.IsNil() && s.findsBehind(v)
	case reflect.Struct:
		return s.findsInFields(v)
	case reflect.Array:
		for i := range v.Len() {
			if s.finds(v.Index(i)) {
				return true
			}
		}
		return false
	}
	return !v.IsZero()
}

func (s *dataSearch) findsBehind(pointer reflect.Value) bool {
	ref := reference{pointer.Pointer(), pointer.Type()}
	if s.visited[ref] {
		return false
	}
	s.visited[ref] = true
	return s.finds(pointer.Elem())
}

// findsInFields skips the location of a time, because the zero time can have one.
func (s *dataSearch) findsInFields(v reflect.Value) bool {
	isTime := v.Type().ConvertibleTo(reflect.TypeFor[time.Time]())
	for i := range v.NumField() {
		field := v.Field(i)
		isLocation := isTime && field.Type() == reflect.TypeFor[*time.Location]()
		if !isLocation && s.finds(field) {
			return true
		}
	}
	return false
}
