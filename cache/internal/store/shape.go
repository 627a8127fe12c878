package store

import (
	"hash/fnv"
	"reflect"
	"strings"
)

// shape says what type of value a frame holds, so that two services which share a namespace and a
// name notice it instead of reading each other's values. It is made from the type's name, and from
// nothing that changes while the value stays readable: not from its fields, its package, or whether
// it is a pointer. It starts with the name, for people to read, and ends with a hash of all of it.
type shape [16]byte

const shapeName = 12 // bytes of the name in a shape

func newShape(name string) (s shape) {
	hash := fnv.New32a()
	_, _ = hash.Write([]byte(name)) // never fails
	copy(s[:shapeName], name)
	return shape(hash.Sum(s[:shapeName]))
}

func (s shape) String() string { return strings.TrimRight(string(s[:shapeName]), "\x00") }

// ShapeNameOf is the name of a type as it counts for shapes.
func ShapeNameOf(t reflect.Type) string {
	switch kind := t.Kind(); {
	case kind == reflect.Pointer:
		return ShapeNameOf(t.Elem())
	case kind == reflect.String:
		return "text"
	case kind == reflect.Slice && t.Elem().Kind() == reflect.Uint8:
		return "bytes"
	case kind == reflect.Bool:
		return "bool"
	case kind >= reflect.Int && kind <= reflect.Complex128:
		return "number"
	case t.Name() != "":
		return unqualified(t.Name())
	case kind == reflect.Slice || kind == reflect.Array:
		return "[]" + ShapeNameOf(t.Elem())
	case kind == reflect.Map:
		return "map[" + ShapeNameOf(t.Key()) + "]" + ShapeNameOf(t.Elem())
	default:
		return kind.String()
	}
}

// unqualified removes the package paths from the type arguments of a name.
func unqualified(name string) string {
	var out strings.Builder
	from := 0 // where the present word begins
	for i, r := range name {
		switch r {
		case '[', ',', ']', '*', ' ':
			out.WriteString(name[from : i+1])
			from = i + 1
		case '/', '.':
			from = i + 1
		}
	}
	return out.String() + name[from:]
}
