// Package anyvalue makes random values for property tests. Their parts come from so few choices that many values are equal, or
// differ only in one nil, boundary or dynamic type.
package anyvalue

import (
	"math/rand/v2"
	"reflect"
)

// New returns the value of a seed. It sets unexported fields too. Only empty interfaces are supported.
func New[T any](seed uint64) (value T) {
	g := generator{rand.New(rand.NewPCG(seed, 0))}
	g.fill(reflect.ValueOf(&value).Elem(), 0)
	return value
}

type generator struct{ *rand.Rand }

const maxDepth = 4

var (
	texts        = []string{"", "a", "a a", `" "`, "nil", "\x00", "\xff"}
	dynamicTypes = []reflect.Type{
		reflect.TypeFor[int](), reflect.TypeFor[uint8](), reflect.TypeFor[string](), reflect.TypeFor[[]byte](), reflect.TypeFor[*int](), reflect.TypeFor[[]any](),
	}
)

func (g generator) fill(v reflect.Value, depth int) {
	staysZero := depth > maxDepth || g.IntN(2) == 0
	if v.Kind() != reflect.Struct && staysZero {
		return
	}
	switch t := v.Type(); {
	case v.CanInt():
		v.SetInt(g.Int64N(2))
	case v.CanUint():
		v.SetUint(g.Uint64N(2))
	case t.Kind() == reflect.Bool:
		v.SetBool(true)
	case t.Kind() == reflect.String:
		v.SetString(texts[g.IntN(len(texts))])
	case t.Kind() == reflect.Pointer:
		v.Set(g.make(t.Elem(), depth).Addr())
	case t.Kind() == reflect.Interface:
		v.Set(g.make(dynamicTypes[g.IntN(len(dynamicTypes))], depth))
	case t.Kind() == reflect.Struct:
		for i := range v.NumField() {
			g.fill(field(v, i), depth)
		}
	case t.Kind() == reflect.Slice:
		v.Set(reflect.MakeSlice(t, 0, 0))
		for range g.IntN(3) {
			v.Set(reflect.Append(v, g.make(t.Elem(), depth)))
		}
	case t.Kind() == reflect.Map:
		v.Set(reflect.MakeMap(t))
		for range g.IntN(4) {
			v.SetMapIndex(g.make(t.Key(), depth), g.make(t.Elem(), depth))
		}
	}
}

func (g generator) make(t reflect.Type, depth int) reflect.Value {
	v := reflect.New(t).Elem()
	g.fill(v, depth+1)
	return v
}

func field(v reflect.Value, i int) reflect.Value {
	return reflect.NewAt(v.Field(i).Type(), v.Field(i).Addr().UnsafePointer()).Elem()
}

// Overwrite changes, in place, all memory that a value from New refers to.
func Overwrite[T any](value *T) { overwrite(reflect.ValueOf(value)) }

func overwrite(v reflect.Value) {
	switch kind := v.Kind(); {
	case kind == reflect.Pointer, kind == reflect.Interface:
		overwrite(v.Elem())
	case kind == reflect.Slice:
		for _, element := range v.Seq2() {
			overwrite(element)
		}
	case kind == reflect.Map:
		for _, element := range v.Seq2() {
			overwrite(element)
		}
		v.Clear()
	case !v.CanSet():
	case kind == reflect.Struct:
		for i := range v.NumField() {
			overwrite(field(v, i))
		}
	case kind == reflect.String:
		v.SetString("overwritten")
	case kind == reflect.Bool:
		v.SetBool(!v.Bool())
	case v.CanInt():
		v.SetInt(99)
	case v.CanUint():
		v.SetUint(99)
	}
}
