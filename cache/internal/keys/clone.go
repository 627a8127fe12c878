package keys

import (
	"reflect"
	"strings"
	"unsafe"
)

// Clone returns an equal key whose strings have their own memory. Any key that outlives a call must
// be cloned, because frameworks built on fasthttp reuse the memory behind request strings. Pointers
// are not followed, because a copy would be a different key. A key that is too long is not cloned,
// because it is refused during the call.
func (k *Encoder[K]) Clone(key K) K {
	if k.minLength(key) > MaxBytes {
		return key
	}
	if len(k.cloner.interfaces) > 0 {
		onHeap := key // so that other keys do not escape
		k.cloner.cloneInterfaces(unsafe.Pointer(&onHeap))
		key = onHeap
	}
	k.cloner.cloneStrings(unsafe.Pointer(&key))
	return key
}

// Abbreviate returns a copy of a key in which each string has at most n bytes.
func Abbreviate(key any, n int) any {
	if key == nil {
		return nil
	}
	short := reflect.New(reflect.TypeOf(key))
	short.Elem().Set(reflect.ValueOf(key))
	for _, offset := range newCloner(reflect.TypeOf(key)).strings {
		s := (*string)(unsafe.Add(short.UnsafePointer(), offset))
		*s = (*s)[:min(len(*s), n)]
	}
	return short.Elem().Interface()
}

// cloner locates the strings within a type, and the interfaces that may hold more.
type cloner struct {
	strings    []uintptr // offsets
	interfaces []field
}

func newCloner(t reflect.Type) (c cloner) {
	c.add(t, 0)
	return c
}

func (c *cloner) add(t reflect.Type, offset uintptr) {
	switch t.Kind() {
	case reflect.String:
		c.strings = append(c.strings, offset)
	case reflect.Interface:
		c.interfaces = append(c.interfaces, field{offset: offset, typ: t})
	case reflect.Struct:
		for f := range t.Fields() {
			c.add(f.Type, offset+f.Offset)
		}
	case reflect.Array:
		for i := range t.Len() {
			c.add(t.Elem(), offset+uintptr(i)*t.Elem().Size())
		}
	}
}

func (c *cloner) cloneStrings(base unsafe.Pointer) {
	for _, offset := range c.strings {
		s := (*string)(unsafe.Add(base, offset))
		*s = strings.Clone(*s)
	}
}

func (c *cloner) cloneInterfaces(base unsafe.Pointer) {
	for _, f := range c.interfaces {
		v := reflect.NewAt(f.typ, unsafe.Add(base, f.offset)).Elem()
		if v.IsNil() {
			continue
		}
		clone := reflect.New(v.Elem().Type())
		inner := newCloner(v.Elem().Type())
		clone.Elem().Set(v.Elem())
		inner.cloneStrings(clone.UnsafePointer())
		inner.cloneInterfaces(clone.UnsafePointer())
		v.Set(clone.Elem())
	}
}
