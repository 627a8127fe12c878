package deepcopy

import (
	"fmt"
	"reflect"
	"slices"
)

// Func copies the values of one type, or the pointers and structs that implement one interface.
type Func struct {
	Type reflect.Type
	Copy func(reflect.Value) reflect.Value
}

func (f Func) accepts(t reflect.Type) bool {
	if f.Type.Kind() != reflect.Interface {
		return t == f.Type
	}
	concrete := t.Kind() == reflect.Pointer || t.Kind() == reflect.Struct
	return concrete && t.Implements(f.Type) && !embeds(t, f.Type)
}

// embeds reports whether a struct, or a pointer to one, gets the methods of an interface from a field. They would copy only that field.
func embeds(t, methods reflect.Type) bool {
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	if t.Kind() != reflect.Struct {
		return false
	}
	for field := range t.Fields() {
		implements := field.Type.Implements(methods) || reflect.PointerTo(field.Type).Implements(methods)
		if field.Anonymous && implements {
			return true
		}
	}
	return false
}

// funcFor returns the first Func that accepts a type, or nil.
func (c *Copier) funcFor(t reflect.Type) *Func {
	i := slices.IndexFunc(c.funcs, func(f Func) bool { return f.accepts(t) })
	if i < 0 {
		return nil
	}
	return &c.funcs[i]
}

// checkedCopy panics unless the Func returns a value of v's type.
func (f *Func) checkedCopy(v reflect.Value) reflect.Value {
	copied := f.Copy(v)
	if !copied.IsValid() || copied.Type() != v.Type() || copied.Kind() == reflect.Pointer && copied.IsNil() {
		panic(fmt.Errorf("the copy function for %v has returned nil or another type", v.Type()))
	}
	return copied
}
