package codec

import (
	"bytes"
	"fmt"
	"reflect"
	"strings"

	"github.com/go-nearside/nearside/internal/option"
)

// Named adapts a library's Marshal and Unmarshal functions. Its encoding is one of the bytes below,
// followed by the library's output.
type Named[V any] struct {
	Name string
	Err  error // why the codec is unusable, or nil

	pointer   bool // V is a pointer
	marshal   func(*V) ([]byte, error)
	unmarshal func([]byte, *V) error
}

const (
	prefixValue = iota
	prefixNil
)

// NewNamed returns a codec that passes a pointer to the functions: V if it is one, and otherwise *V.
func NewNamed[V, M any](name string, marshal func(M) ([]byte, error), unmarshal func([]byte, M) error) *Named[V] {
	n := &Named[V]{Name: strings.Clone(name), pointer: reflect.TypeFor[V]().Kind() == reflect.Pointer}
	message := func(v *V) any {
		if n.pointer {
			return *v
		}
		return v
	}
	switch _, ok := message(new(V)).(M); {
	case name == "":
		n.Err = option.Refuse("the codec's name", `""`, "must identify the format")
	case marshal == nil || unmarshal == nil:
		n.Err = option.Refuse("a function of the codec", "nil", "both marshal and unmarshal are required")
	case !ok:
		n.Err = option.Refuse("the codec's value type", reflect.TypeFor[V](), fmt.Sprintf("it or its pointer must be a %v", reflect.TypeFor[M]()))
	}
	n.marshal = func(v *V) ([]byte, error) { return marshal(message(v).(M)) }
	n.unmarshal = func(data []byte, v *V) error { return unmarshal(data, message(v).(M)) }
	return n
}

// NameOf returns the name of a codec from NewNamed, or the error in its arguments. The name of any other codec is empty.
func NameOf(codec any) (name string, err error) {
	if n, ok := codec.(interface{ identity() (string, error) }); ok {
		return n.identity()
	}
	return "", nil
}

func (n *Named[V]) identity() (string, error) { return n.Name, n.Err }

// Append implements Codec.
func (n *Named[V]) Append(dst []byte, v V) ([]byte, error) {
	if n.Err != nil {
		return dst, n.Err
	}
	if n.pointer && reflect.ValueOf(v).IsNil() {
		return append(dst, prefixNil), nil
	}
	data, err := n.marshal(&v)
	return append(append(dst, prefixValue), data...), err
}

// Decode implements Codec.
func (n *Named[V]) Decode(data []byte) (v V, err error) {
	switch {
	case n.Err != nil, len(data) == 1 && data[0] == prefixNil:
		return v, n.Err
	case len(data) == 0 || data[0] != prefixValue:
		return v, Error(fmt.Sprintf("the value was not written by the codec %q", n.Name))
	case n.pointer:
		reflect.ValueOf(&v).Elem().Set(reflect.New(reflect.TypeFor[V]().Elem()))
	}
	err = n.unmarshal(bytes.Clone(data[1:]), &v) // some libraries retain or modify their input
	return v, err
}
