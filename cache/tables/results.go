package tables

import (
	"fmt"
	"reflect"
	"slices"
)

// The values that a function returns before its error are cached as one result. That is the value itself if there is only one,
// and otherwise a struct with a field for each.

func resultType(values []reflect.Type) reflect.Type {
	if len(values) == 1 {
		return values[0]
	}
	var fields []reflect.StructField
	for i, t := range values {
		fields = append(fields, reflect.StructField{Name: fmt.Sprint("Result", i+1), Type: t})
	}
	return reflect.StructOf(fields)
}

func (s *signature) resultOf(out []reflect.Value) any {
	if len(s.values) == 1 {
		return out[0].Interface()
	}
	result := reflect.New(s.result).Elem()
	for i := range s.values {
		result.Field(i).Set(out[i])
	}
	return result.Interface()
}

// valueAt returns one of the values in a result.
func (s *signature) valueAt(result any, index int) any {
	if len(s.values) == 1 {
		return result
	}
	return reflect.ValueOf(result).Field(index).Interface()
}

// returning returns what a function does for a result, which may be nil, and an error.
func (s *signature) returning(result any, err error) []reflect.Value {
	typed := reflect.New(s.result).Elem()
	if result != nil {
		typed.Set(reflect.ValueOf(result))
	}
	out := make([]reflect.Value, 0, len(s.values)+1)
	if len(s.values) == 1 {
		out = append(out, typed)
	} else {
		for i := range s.values {
			out = append(out, typed.Field(i))
		}
	}
	return append(out, reflect.ValueOf(&err).Elem())
}

func errorOf(out []reflect.Value) error {
	err, _ := out[len(out)-1].Interface().(error)
	return err
}

func isNil(v any) bool {
	value := reflect.ValueOf(v)
	return v == nil || value.Kind() == reflect.Pointer && value.IsNil()
}

// findsNothing reports whether a function has returned a missing row without an error: a nil pointer as its first value or as
// that of a Result, or false beside the value of a Result, which may then be partly filled.
func (f *function) findsNothing(out []reflect.Value) bool {
	isFalse := func(v reflect.Value) bool { return v.Kind() == reflect.Bool && !v.Bool() }
	notFound := len(f.values) > 1 && !isList(f.values[0]) && slices.ContainsFunc(out, isFalse)
	lacksKey := func(d Dependency) bool {
		return d.from == fromResult && (notFound || isNil(out[d.index].Interface()))
	}
	return isNil(out[0].Interface()) || slices.ContainsFunc(f.dependencies, lacksKey)
}
