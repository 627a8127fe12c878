package byvalue

import (
	"reflect"
	"sync"

	"github.com/go-nearside/nearside/internal/codec"
)

var fieldsByType sync.Map // reflect.Type to the result of dataFields

// dataFields returns the indexes of the fields of a struct, without the bookkeeping of a protobuf message.
func dataFields(t reflect.Type) (indexes []int) {
	if known, ok := fieldsByType.Load(t); ok {
		return known.([]int)
	}
	for f := range t.Fields() {
		if !codec.IsMessageState(t, f) {
			indexes = append(indexes, f.Index[0])
		}
	}
	fieldsByType.Store(t, indexes)
	return indexes
}

// addressable returns v, or a shallow copy that has an address.
func addressable(v reflect.Value) reflect.Value {
	if v.CanAddr() {
		return v
	}
	copied := reflect.New(v.Type()).Elem()
	copied.Set(v)
	return copied
}
