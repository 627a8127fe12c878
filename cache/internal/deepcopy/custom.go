package deepcopy

import (
	"fmt"
	"reflect"
	"slices"
)

// go-clone can only fill a struct with a custom function, which would move a copy that points to itself. So it leaves the
// values that have a Func as they are, and a second pass replaces them.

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
	if len(c.funcs) == 0 {
		return nil
	}
	if known, ok := c.funcByType.Load(t); ok {
		return known.(*Func)
	}
	var found *Func
	if i := slices.IndexFunc(c.funcs, func(f Func) bool { return f.accepts(t) }); i >= 0 {
		found = &c.funcs[i]
	}
	c.funcByType.Store(t, found)
	return found
}

// replacer makes the second pass over a copy.
type replacer struct {
	copier *Copier
	done   map[reference]reflect.Value // what each has become; nil unless some memory is reachable twice
}

// replaced returns v after that pass.
func (r *replacer) replaced(v reflect.Value) reflect.Value {
	settable := reflect.New(v.Type()).Elem()
	settable.Set(v)
	r.replace(settable)
	return settable
}

func (r *replacer) replace(v reflect.Value) {
	inline := v.Kind() == reflect.Struct || v.Kind() == reflect.Array
	if !mayRefer(v.Type()) || !inline && v.IsNil() {
		return
	}
	if r.done != nil && !inline && v.Kind() != reflect.Interface {
		at := referenceTo(v)
		if known, ok := r.done[at]; ok {
			v.Set(known)
			return
		}
		r.done[at] = v
	}
	if f := r.copier.funcFor(v.Type()); f != nil {
		v.Set(f.checkedCopy(v))
		return
	}
	r.replaceParts(v)
}

func (r *replacer) replaceParts(v reflect.Value) {
	switch v.Kind() {
	case reflect.Pointer:
		r.replace(v.Elem())
	case reflect.Interface:
		v.Set(r.replaced(v.Elem()))
	case reflect.Struct:
		for i := range v.NumField() {
			r.replace(Field(v, i))
		}
	case reflect.Slice, reflect.Array:
		for i := 0; i < v.Len() && mayRefer(v.Type().Elem()); i++ {
			r.replace(v.Index(i))
		}
	case reflect.Map:
		var keys, values []reflect.Value
		for key, value := range v.Seq2() {
			keys = append(keys, r.replaced(key))
			values = append(values, r.replaced(value))
		}
		v.Clear()
		for i, key := range keys {
			v.SetMapIndex(key, values[i])
		}
	}
}

// checkedCopy panics unless the Func returns a value of v's type.
func (f *Func) checkedCopy(v reflect.Value) reflect.Value {
	copied := f.Copy(v)
	if !copied.IsValid() || copied.Type() != v.Type() || copied.Kind() == reflect.Pointer && copied.IsNil() {
		panic(fmt.Errorf("the copy function for %v has returned nil or another type", v.Type()))
	}
	return copied
}

// Field returns a field of an addressable struct that can be read and set, even if it is unexported.
func Field(v reflect.Value, i int) reflect.Value {
	field := v.Field(i)
	if field.CanSet() {
		return field
	}
	return reflect.NewAt(field.Type(), field.Addr().UnsafePointer()).Elem()
}
