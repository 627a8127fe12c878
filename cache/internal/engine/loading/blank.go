package loading

import (
	"reflect"
	"slices"
	"strings"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/codec"
)

// FoundData reports whether a load has returned a value that is not blank, so that an audit can compare it. Any live object
// counts, because it may be in use and so cannot be examined.
func FoundData(c *base.Cache, out *Loaded) bool {
	return slices.ContainsFunc(out.Results, func(result Result) bool {
		return result.Err == nil && (c.Kind.LiveObjects || hasData(c.Values.Of(result.Row)))
	})
}

// keepsRow reports whether a loaded value has something that a stub would not return, and that the codec has stored. It
// reports false if that is unclear, because the values that were set may exist nowhere else.
//
// The codec can drop the defaults that a stub has set, and its decoder can set defaults of its own, so the data must be in
// both the loaded and the decoded value. A decoder that calls the constructor does both, so opaque fields count only if
// the payload has data too. State never counts, because that data may be only a marker, such as a version.
func keepsRow(c *base.Cache, loaded *base.Row, fill *store.Fill) bool {
	before, after := c.Values.Of(loaded), c.Values.Of(fill.Entry)
	key := partsOf(reflect.ValueOf(c.Keys.Of(loaded)).Elem())
	inBoth := func(counted fields) bool {
		return isRow(before, key, counted, c.Values.Transient) && isRow(after, key, counted, c.Values.Transient)
	}
	if inBoth(exportedFields) {
		return true
	}
	return inBoth(exceptState) && jsonHasData(fill.Payload, key)
}

// fields selects the fields of structs that a search examines.
type fields uint8

const (
	allFields      fields = iota
	exceptState           // omits those with codec.Field.State
	exportedFields        // also omits those with codec.Field.Opaque
)

func (counted fields) include(f codec.Field) bool {
	switch {
	case f.State:
		return counted == allFields
	case f.Opaque:
		return counted != exportedFields
	}
	return true
}

// hasData reports whether a value holds more than zero values and empty collections, unlike the result of a constructor.
func hasData(v reflect.Value) bool {
	search := dataSearch{visited: map[reference]bool{}}
	return search.finds(v, nil)
}

// isRow is like hasData, but ignores more of what a stub may have put in its result: the key, as in Session{ID: key}, the
// paths of Hooks.Transient, and some fields, such as that of a logger.
func isRow(v reflect.Value, key keyParts, counted fields, transient paths) bool {
	search := dataSearch{visited: map[reference]bool{}, key: key, counted: counted}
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
	key     keyParts // does not count as data
	counted fields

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
	if slices.Contains(transient, "") || s.key.has(v) {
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
			return s.counted.include(f) && s.finds(v.Field(f.Index), transient.below(f.Path))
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
