package codec

import (
	"encoding"
	"encoding/json"
	"reflect"
	"sync"
)

// This file finds the methods that decode and compare a type. Those of encoding/json/v2 are found by name, because a program
// that is built with GOEXPERIMENT=nojsonv2 cannot import that package.

// hasCustomEncoding reports whether a type controls how it is decoded.
func hasCustomEncoding(t reflect.Type) bool {
	p := reflect.PointerTo(t)
	return p.Implements(reflect.TypeFor[json.Unmarshaler]()) || p.Implements(reflect.TypeFor[encoding.TextUnmarshaler]()) || readsTokens(p)
}

// readsTokens reports whether a type has UnmarshalJSONFrom, which encoding/json prefers to the other unmarshal methods.
func readsTokens(t reflect.Type) bool {
	_, found := t.MethodByName("UnmarshalJSONFrom")
	return found
}

// needsAddress reports whether a type has its marshal method only on the pointer.
func needsAddress(t reflect.Type) bool {
	marshals := func(t reflect.Type) bool {
		return t.Implements(reflect.TypeFor[json.Marshaler]()) || t.Implements(reflect.TypeFor[encoding.TextMarshaler]())
	}
	return describe(t).custom && !marshals(t) && marshals(reflect.PointerTo(t))
}

// equalMethod returns a function that calls Equal or Cmp, if t has one that takes its own type.
func equalMethod(t reflect.Type) func(a, b reflect.Value) bool {
	// The names are constants, because the linker would otherwise retain every method of the program.
	m, ok := reflect.PointerTo(t).MethodByName("Equal")
	result := reflect.Bool
	if !ok {
		m, ok = reflect.PointerTo(t).MethodByName("Cmp")
		result = reflect.Int
	}
	if !ok || m.Type.NumIn() != 2 || m.Type.NumOut() != 1 || m.Type.Out(0).Kind() != result {
		return nil
	}
	other := m.Type.In(1)
	if other != t && other != reflect.PointerTo(t) {
		return nil
	}
	return func(a, b reflect.Value) bool {
		if other != t {
			b = addressOfCopy(b)
		}
		got := m.Func.Call([]reflect.Value{addressOfCopy(a), b})[0] // on a copy, because some Cmp methods modify their receiver
		return got.IsZero() == (result == reflect.Int)
	}
}

// MayBeConstant reports whether the values of a struct may be compared by an unexported pointer, as those of some enumerations are.
func MayBeConstant(t reflect.Type) bool {
	info := describe(t)
	return info.opaque && info.equal == nil && t.Comparable()
}

// IsConstant reports whether the decoder of such a struct returns the very pointers that an addressable value has. A copy with new
// ones would not be equal to it.
func IsConstant(v reflect.Value) (constant bool) {
	_ = Call(func() error { // after a failure, nothing shows that it is one
		data, err := json.Marshal(v.Addr().Interface())
		if err != nil {
			return err
		}
		decoded := reflect.New(v.Type())
		err = json.Unmarshal(data, decoded.Interface())
		constant = err == nil && decoded.Elem().Equal(v)
		return err
	})
	return constant
}

// contentOf returns the value of an addressable atomic, or the size of a sync.Map, although other goroutines may be using it.
func contentOf(v reflect.Value) reflect.Value {
	size := 0
	if m, ok := reflect.TypeAssert[*sync.Map](v.Addr()); ok {
		for range m.Range {
			size++
		}
	} else if load := v.Addr().MethodByName("Load"); load.IsValid() {
		return load.Call(nil)[0]
	}
	return reflect.ValueOf(size)
}
