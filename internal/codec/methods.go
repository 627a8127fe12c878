package codec

import (
	"encoding"
	"encoding/json"
	"reflect"
)

// This file finds the methods that encoding/json calls. Those of encoding/json/v2 are found by name, because a program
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

// marshalsJSON reports whether a type writes its own JSON.
func marshalsJSON(t reflect.Type) bool {
	_, writesTokens := t.MethodByName("MarshalJSONTo")
	return writesTokens || t.Implements(reflect.TypeFor[json.Marshaler]())
}

// marshalText returns the text of a value. It reports false if the value has no method for that, or if the method fails.
func marshalText(v reflect.Value) (text []byte, ok bool) {
	switch m := v.Interface().(type) {
	case encoding.TextAppender:
		text, err := m.AppendText(nil)
		return text, err == nil
	case encoding.TextMarshaler:
		text, err := m.MarshalText()
		return text, err == nil
	}
	return nil, false
}
