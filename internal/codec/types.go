package codec

import (
	"cmp"
	"fmt"
	"hash/fnv"
	"iter"
	"reflect"
)

// This file answers questions about a type without a value.

// part is a type, or a field or the elements of one of its parts.
type part struct {
	Type  reflect.Type
	path  string              // such as ".Rows[].Name"
	owner reflect.Type        // the struct with the field; nil unless it is one
	field reflect.StructField // zero unless it is one
	first int                 // the position at which its type occurs first
}

// partsOf yields a type and its parts, depth first. It omits dropped fields, and the parts of time.Time, of a type that has occurred
// before, and of those that enters rejects. enters may be nil.
func partsOf(t reflect.Type, enters func(part) bool) iter.Seq[part] {
	return func(yield func(part) bool) {
		entered := map[reflect.Type]int{}
		position := 0
		for rest := []part{{Type: t}}; len(rest) > 0; position++ {
			p := rest[0]
			rest = rest[1:]
			first, again := entered[p.Type]
			if !again {
				first = position
			}
			p.first = first
			if !yield(p) {
				return
			}
			if !again && (enters == nil || enters(p)) {
				entered[p.Type] = position
				rest = append(p.parts(), rest...)
			}
		}
	}
}

func (p part) parts() (parts []part) {
	switch t := p.Type; t.Kind() {
	case reflect.Pointer:
		return []part{{Type: t.Elem(), path: p.path}}
	case reflect.Slice, reflect.Array:
		return []part{{Type: t.Elem(), path: p.path + "[]"}}
	case reflect.Map:
		return []part{{Type: t.Key(), path: p.path + "[]"}, {Type: t.Elem(), path: p.path + "[]"}}
	case reflect.Struct:
		if describe(t).isTime {
			return nil
		}
		for _, f := range describe(t).fields {
			if IsDropped(f.StructField, false) {
				continue
			}
			parts = append(parts, part{Type: f.Type, path: p.path + f.path, owner: t, field: f.StructField})
		}
	}
	return parts
}

func (p part) isOmitted() bool { return p.owner != nil && !isEncoded(p.field, "json") }

// isPlainJSON reports whether encoding/json writes a part, and does so without a method.
func (p part) isPlainJSON() bool { return !p.isOmitted() && !describe(p.Type).custom }

// Indirect returns the type that a chain of pointer types leads to, or one of them if they form a cycle.
func Indirect(t reflect.Type) reflect.Type {
	for i := 0; t.Kind() == reflect.Pointer && i < MaxDepth; i++ {
		t = t.Elem()
	}
	return t
}

// Structure returns a hash of a type's fields, with their names, tags and kinds, and of the settings that affect its encoding. It
// does not depend on the names of any types, and is never 0. It is stored, so a change makes every loaded entry a miss.
func Structure(t reflect.Type, codecName string, transient []string) uint32 {
	hash := fnv.New32a()
	for p := range partsOf(Indirect(t), nil) {
		fmt.Fprintln(hash, p.path, p.field.Tag, p.Type.Kind(), describe(p.Type).custom)
		if p.Type.Kind() == reflect.Struct { // its fields are listed only the first time
			fmt.Fprintln(hash, p.first)
		}
		if p.Type.Kind() == reflect.Array {
			fmt.Fprintln(hash, p.Type.Len())
		}
	}
	fmt.Fprintln(hash, codecName, transient)
	return max(1, hash.Sum32())
}

// UnsupportedByJSON returns the path of a field of t that encoding/json cannot write and read back
// once it is set, or "" if there is none. A protobuf oneof, being an interface, is such a field.
func UnsupportedByJSON(t reflect.Type) string {
	for p := range partsOf(t, part.isPlainJSON) {
		if p.isPlainJSON() && isUnsupported(p.Type) {
			return cmp.Or(p.path, WholeValue)
		}
	}
	return ""
}

func isUnsupported(t reflect.Type) bool {
	switch t.Kind() {
	case reflect.Interface:
		return t.NumMethod() > 0
	case reflect.Chan, reflect.Func, reflect.Complex64, reflect.Complex128, reflect.UnsafePointer:
		return true
	case reflect.Map:
		return t.Key().Kind() == reflect.Interface // such keys come back as strings
	}
	return false
}

// OmitsFields reports whether encoding/json omits a field of t that is neither tagged as transient nor at one of the paths.
func OmitsFields(t reflect.Type, transient []string) bool {
	for p := range partsOf(t, part.isPlainJSON) {
		isUnknownFields := p.field.Name == "unknownFields" || p.field.Name == "XXX_unrecognized" // of a protobuf message
		if p.isOmitted() && p.Type.Size() > 0 && !isUnknownFields && !covers(transient, p.path) {
			return true
		}
	}
	return false
}
