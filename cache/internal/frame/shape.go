package frame

import (
	"cmp"
	"hash/fnv"
	"reflect"
	"strings"

	"github.com/go-nearside/nearside/internal/codec"
)

// Shape identifies the type of a frame's value, so that two services which share a namespace and a name notice it
// instead of reading each other's values. It depends only on the type's name; Frame.Structure covers its fields.
// It holds a readable prefix of the name, and a hash.
type Shape [16]byte

const shapeName = 12 // bytes of the name in a shape

// NewShape returns the shape for a result of ShapeNameOf.
func NewShape(name string) (s Shape) {
	hash := fnv.New32a()
	_, _ = hash.Write([]byte(name)) // never fails
	copy(s[:shapeName], name)
	return Shape(hash.Sum(s[:shapeName]))
}

// String returns the name, which a compact entry does not store.
func (s Shape) String() string {
	return cmp.Or(strings.TrimRight(string(s[:shapeName]), "\x00"), "unknown")
}

// ShapeNameOf returns the name from which the shape of a type is derived.
func ShapeNameOf(t reflect.Type) string { return nameOf(t, strings.NewReplacer()) }

// AliasOf returns the name that a type has with the other implementation of encoding/json. Since Go 1.27, json.RawMessage is an alias
// of jsontext.Value, which changes the name of a generic type that has it as an argument.
func AliasOf(t reflect.Type) string {
	const former, present = "encoding/json.RawMessage", "encoding/json/jsontext.Value"
	return nameOf(t, strings.NewReplacer(former, present, present, former))
}

func nameOf(t reflect.Type, spelling *strings.Replacer) string {
	t = codec.Indirect(t)
	switch kind := t.Kind(); {
	case kind == reflect.String:
		return "text"
	case kind == reflect.Slice && t.Elem().Kind() == reflect.Uint8:
		return "bytes"
	case kind == reflect.Bool:
		return "bool"
	case kind >= reflect.Int && kind <= reflect.Complex128:
		return "number"
	case t.Name() != "":
		return unqualified(spelling.Replace(t.Name()))
	case kind == reflect.Slice || kind == reflect.Array:
		return "[]" + nameOf(t.Elem(), spelling)
	case kind == reflect.Map:
		return "map[" + nameOf(t.Key(), spelling) + "]" + nameOf(t.Elem(), spelling)
	default:
		return kind.String()
	}
}

// unqualified removes the package paths from the type arguments of a name.
func unqualified(name string) string {
	var out strings.Builder
	from := 0 // the start of the current identifier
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
