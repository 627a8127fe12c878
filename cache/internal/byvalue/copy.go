package byvalue

import (
	"reflect"
	"strings"

	"github.com/go-nearside/nearside/internal/codec"
	"github.com/go-nearside/nearside/internal/deepcopy"
)

// Copy returns an equal value that shares no mutable memory with v, for which Append must have succeeded. That includes its
// strings, because frameworks built on fasthttp reuse their memory.
func Copy(v reflect.Value) reflect.Value {
	copied := reflect.New(v.Type()).Elem()
	copyTo(copied, v)
	return copied
}

// copyTo sets dst, which is zero.
func copyTo(dst, src reflect.Value) {
	t := src.Type()
	switch kind := t.Kind(); {
	case isTime(t), deepcopy.Immutable(t):
		dst.Set(src)
	case kind == reflect.String:
		dst.SetString(strings.Clone(src.String()))
	case kind == reflect.Struct:
		src = addressable(src)
		for _, i := range dataFields(t) {
			copyTo(codec.Field(dst, i), codec.Field(src, i))
		}
	case kind == reflect.Array:
		copyElements(dst, src)
	case kind == reflect.Slice && !src.IsNil():
		dst.Set(reflect.MakeSlice(t, src.Len(), src.Len()))
		copyElements(dst, src)
	case kind == reflect.Map && !src.IsNil():
		dst.Set(reflect.MakeMapWithSize(t, src.Len()))
		for key, value := range src.Seq2() {
			dst.SetMapIndex(Copy(key), Copy(value))
		}
	case kind == reflect.Pointer && !src.IsNil():
		dst.Set(Copy(src.Elem()).Addr())
	case kind == reflect.Interface && !src.IsNil():
		dst.Set(Copy(src.Elem()))
	default:
		dst.Set(src)
	}
}

func copyElements(dst, src reflect.Value) {
	for i := range src.Len() {
		copyTo(dst.Index(i), src.Index(i))
	}
}
