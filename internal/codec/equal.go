package codec

import (
	"bytes"
	"encoding/json"
	"reflect"
	"time"
)

func equalBytes(a, b reflect.Value) bool {
	if a.Kind() == reflect.Slice {
		return bytes.Equal(a.Bytes(), b.Bytes())
	}
	return a.Equal(b)
}

// sameContent reports whether the value of an interface survived a change of its dynamic type. JSON does
// not record that type: numbers, text, lists and maps keep their meaning, but bytes and times come back
// as text, and structs as maps.
func sameContent(before, after reflect.Value, depth int) bool {
	for ; depth < maxDepth && (before.Kind() == reflect.Pointer || before.Kind() == reflect.Interface); depth++ {
		before = before.Elem()
	}
	if after.Kind() == reflect.Interface {
		after = after.Elem()
	}
	switch kind := before.Kind(); {
	case !before.IsValid() || depth >= maxDepth:
		return true
	case !after.IsValid():
		return empty(before)
	case before.Type() == after.Type() && kind != reflect.Slice && kind != reflect.Map:
		return true
	case isNumber(before) || isNumber(after):
		return isNumber(before) && isNumber(after)
	case kind == reflect.Slice, kind == reflect.Array:
		if after.Kind() != reflect.Slice || after.Len() < before.Len() {
			return before.Len() == 0
		}
		for i := range before.Len() {
			if !sameContent(before.Index(i), after.Index(i), depth+1) {
				return false
			}
		}
		return true
	case kind == reflect.Map && after.Kind() == reflect.Map:
		for key, element := range before.Seq2() {
			if key.Kind() != reflect.String || !key.CanConvert(after.Type().Key()) { // other keys become text
				return false
			}
			if !sameContent(element, after.MapIndex(key.Convert(after.Type().Key())), depth+1) {
				return false
			}
		}
		return true
	default:
		return kind == after.Kind() && kind != reflect.Struct
	}
}

func isNumber(v reflect.Value) bool {
	return v.CanInt() || v.CanUint() || v.CanFloat() || v.Type() == reflect.TypeFor[json.Number]()
}

// equalMethod returns a function that calls Equal or Cmp, if t has one that takes its own type.
func equalMethod(t reflect.Type) func(a, b reflect.Value) bool {
	if t == reflect.TypeFor[time.Time]() { // common enough to avoid the cost of a reflective call
		return func(a, b reflect.Value) bool {
			x, _ := reflect.TypeAssert[time.Time](a)
			y, _ := reflect.TypeAssert[time.Time](b)
			return x.Equal(y)
		}
	}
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
