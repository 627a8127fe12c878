package codec

import (
	"cmp"
	"reflect"
)

// UnsupportedByJSON returns the path of a field of t that encoding/json cannot write and read back
// once it is set, or "" if there is none. A protobuf oneof, being an interface, is such a field.
func UnsupportedByJSON(t reflect.Type) string {
	return unsupported(t, "", map[reflect.Type]bool{})
}

func unsupported(t reflect.Type, path string, seen map[reflect.Type]bool) string {
	if seen[t] || hasCustomEncoding(t) {
		return ""
	}
	seen[t] = true
	switch t.Kind() {
	case reflect.Interface:
		if t.NumMethod() > 0 {
			return cmp.Or(path, WholeValue)
		}
	case reflect.Chan, reflect.Func, reflect.Complex64, reflect.Complex128, reflect.UnsafePointer:
		return cmp.Or(path, WholeValue)
	case reflect.Pointer:
		return unsupported(t.Elem(), path, seen)
	case reflect.Slice, reflect.Array, reflect.Map:
		if t.Kind() == reflect.Map && t.Key().Kind() == reflect.Interface { // such keys come back as strings
			return cmp.Or(path, WholeValue)
		}
		return unsupported(t.Elem(), path+"[]", seen)
	case reflect.Struct:
		for f := range t.Fields() {
			embedsStruct := f.Anonymous && f.Type.Kind() == reflect.Struct
			visible := f.IsExported() || embedsStruct
			if !visible || f.Tag.Get("json") == "-" {
				continue
			}
			if found := unsupported(f.Type, path+"."+f.Name, seen); found != "" {
				return found
			}
		}
	}
	return ""
}
