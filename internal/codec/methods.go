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

// marshalsItself reports whether a type controls how it is encoded.
func marshalsItself(t reflect.Type) bool {
	p := reflect.PointerTo(t)
	_, writesTokens := p.MethodByName("MarshalJSONTo")
	writesText := p.Implements(reflect.TypeFor[encoding.TextMarshaler]()) || p.Implements(reflect.TypeFor[encoding.TextAppender]())
	return writesTokens || writesText || p.Implements(reflect.TypeFor[json.Marshaler]())
}
