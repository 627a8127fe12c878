package loading

import (
	"reflect"
	"slices"
	"strings"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/internal/codec"
)

// FoundData reports whether a load has returned a value that is not blank, so that an audit can compare it. Any live object
// counts, because it may be in use and so cannot be examined.
func FoundData(c *base.Cache, out *Loaded) bool {
	return slices.ContainsFunc(out.Results, func(result Result) bool {
		return result.Err == nil && (c.Kind.LiveObjects || hasData(c.Values.Of(result.Row)))
	})
}

// holdsRow reports whether a value has something that a stub would not return. It reports false in doubt, because the values
// that were set may exist nowhere else. Of a live object it examines only the row's own copy, such as the pointer.
func holdsRow(c *base.Cache, row *base.Row) bool {
	if c.Kind.LiveObjects {
		return !c.Values.Of(row).IsZero()
	}
	return isRow(c.Values.Of(row), reflect.ValueOf(c.Keys.Of(row)).Elem(), c.Values.Transient)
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

// hasData reports whether a value holds more than zero values and empty collections, unlike the result of a constructor.
func hasData(v reflect.Value) bool {
	search := dataSearch{visited: map[reference]bool{}}
	return search.finds(v, nil)
}

// isRow is like hasData, but ignores more of what a stub may have put in its result: the key, as in Session{ID: key}, the
// paths of Hooks.Transient, and internal state such as a logger.
func isRow(v, key reflect.Value, transient paths) bool {
	search := dataSearch{visited: map[reference]bool{}, ignored: partsOf(key), ignoresState: true}
	return search.finds(v, transient)
}

// paths lists parts of a value, such as ".Spec.Limit". The empty path is the value itself.
type paths []string

// below returns the paths within a field or an element, such as ".Spec" or "[]".
func (p paths) below(step string) (within paths) {
	for _, path := range p {
		if rest, ok := strings.CutPrefix(path, step); ok {
			within = append(within, rest)
		}
	}
	return within
}

// dataSearch looks for anything in a value that is not blank.
type dataSearch struct {
	ignored      []reflect.Value
	ignoresState bool // see codec.Field.State

	visited  map[reference]bool // ends the search in a cyclic value
	followed int                // the number of pointers and interfaces
}

// maxFollowed bounds the time and the stack of a search. A value that needs more has data.
const maxFollowed = 1000

// reference identifies a pointer. A struct and its first field differ only in their type.
type reference struct {
	address uintptr
	typ     reflect.Type
}

func (s *dataSearch) finds(v reflect.Value, transient paths) bool {
	if slices.Contains(transient, "") {
		return false
	}
	if slices.ContainsFunc(s.ignored, func(part reflect.Value) bool { return isConversionOf(v, part) }) {
		return false
	}
	switch v.Kind() {
	case reflect.Slice, reflect.Map:
		return v.Len() > 0 && !slices.Contains(transient, "[]")
	case reflect.Chan, reflect.Func: // no row holds these
		return false
	case reflect.Pointer, reflect.Interface:
		return !v.IsNil() && s.findsBehind(v, transient)
	case reflect.Struct:
		return slices.ContainsFunc(codec.DataFields(v.Type()), func(f codec.Field) bool {
			skipped := f.State && s.ignoresState
			return !skipped && s.finds(v.Field(f.Index), transient.below(f.Path))
		})
	case reflect.Array:
		if v.IsZero() { // much faster than the loop
			return false
		}
		for i := range v.Len() {
			if s.finds(v.Index(i), transient.below("[]")) {
				return true
			}
		}
		return false
	}
	return !v.IsZero()
}

// findsBehind follows a pointer or an interface.
func (s *dataSearch) findsBehind(v reflect.Value, transient paths) bool {
	if v.Kind() == reflect.Pointer {
		ref := reference{v.Pointer(), v.Type()}
		if s.visited[ref] {
			return false
		}
		s.visited[ref] = true
	}
	s.followed++
	return s.followed > maxFollowed || s.finds(v.Elem(), transient)
}
