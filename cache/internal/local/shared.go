package local

import (
	"reflect"
	"sync"
	"time"
	"unsafe"
)

// A decoded value can point to memory that it shares with all others, such as a time zone or the
// descriptor of a protobuf message. That memory must not be charged to each value, and must not be read,
// because its owner may be initializing it.
//
// Shared memory is recognized by decoding the value a second time: an address that occurs in both copies
// belongs to neither. The result is remembered per type, so most values are decoded only once.

// ownership records how the references of one type have been used.
type ownership uint8

const (
	owned  ownership = 1 << iota // the copies had different addresses
	shared                       // they had the same address
)

// ownerships maps pointer, slice and map types to their ownership. Concurrent updates may be lost.
type ownerships struct{ byType sync.Map }

func (o *ownerships) of(t reflect.Type) ownership {
	known, _ := o.byType.Load(t)
	seen, _ := known.(ownership)
	return seen
}

func (o *ownerships) record(t reflect.Type, seen ownership) {
	if known := o.of(t); known&seen == 0 {
		o.byType.Store(t, known|seen)
	}
}

// owns reports whether the value owns the memory that a non-nil pointer, slice or map refers to, and the
// walk has not counted it yet. twin is the same reference in the second copy, if there is one.
func (w *walker) owns(v, twin reflect.Value) bool {
	if v.UnsafePointer() == unsafe.Pointer(time.Local) { // common, and not worth a second copy
		return false
	}
	w.references = true
	switch known := w.ownerships.of(v.Type()); {
	case twin.IsValid() && v.UnsafePointer() == twin.UnsafePointer():
		w.ownerships.record(v.Type(), shared)
		return false
	case twin.IsValid():
		w.ownerships.record(v.Type(), owned)
	case known == shared:
		return false
	case known != owned && !w.final:
		w.undecided = true
		return false
	}
	_, again := w.seen[v.UnsafePointer()]
	w.seen[v.UnsafePointer()] = struct{}{}
	return !again
}

// The following functions return a part of a twin, or the zero Value if it has no such part.

func twinElem(twin, elem reflect.Value) reflect.Value {
	if twin.IsValid() && !twin.IsNil() && twin.Elem().Type() == elem.Type() {
		return twin.Elem()
	}
	return reflect.Value{}
}

func twinField(twin reflect.Value, i int) reflect.Value {
	if twin.IsValid() {
		return twin.Field(i)
	}
	return twin
}

func twinIndex(twin reflect.Value, i int) reflect.Value {
	if twin.IsValid() && i < twin.Len() {
		return twin.Index(i)
	}
	return reflect.Value{}
}

func twinMapIndex(twin, key reflect.Value) reflect.Value {
	if twin.IsValid() {
		return twin.MapIndex(key)
	}
	return twin
}
