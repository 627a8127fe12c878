package deepcopy

import (
	"reflect"
	"unsafe"

	"github.com/go-nearside/nearside/internal/codec"
)

// A Func may leave a pointer to something that other goroutines use, such as a database pool or the descriptor of a message.
// Reading that could end the process, so whatever measures or compares a Source must skip it.

// Skips reports whether a part of the value is a lock, the state of a message, or a handle. A handle is a pointer, slice or
// map that all copies share, and whose type cannot be copied without a Func.
func (s Source) Skips(part reflect.Value) bool {
	if !s.custom {
		return false
	}
	switch part.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Map:
		return s.handles[part.UnsafePointer()]
	}
	return isState(part.Type())
}

func isState(t reflect.Type) bool { return synchronizes(t) || codec.IsMessageStateType(t) }

var withoutFuncs = NewCopier()

// handleFinder compares the addresses in two copies.
type handleFinder struct {
	handles map[unsafe.Pointer]bool
	seen    map[reference]bool
	tooDeep bool
}

func findHandles(value, twin any) (map[unsafe.Pointer]bool, error) {
	f := handleFinder{handles: map[unsafe.Pointer]bool{}, seen: map[reference]bool{}}
	f.walk(reflect.ValueOf(value), reflect.ValueOf(twin), 0)
	if f.tooDeep {
		return nil, errTooDeep
	}
	return f.handles, nil
}

// walk visits a part of the value. Where the twin lacks that part, nothing is shared.
func (f *handleFinder) walk(v, twin reflect.Value, depth int) {
	if !v.IsValid() || !twin.IsValid() || v.Type() != twin.Type() || !mayRefer(v.Type()) || isState(v.Type()) {
		return
	}
	if depth > MaxDepth {
		f.tooDeep = true
		return
	}
	switch v.Kind() {
	case reflect.Struct:
		for i := range v.NumField() {
			f.walk(v.Field(i), twin.Field(i), depth)
		}
	case reflect.Array:
		f.walkElements(v, twin, depth)
	case reflect.Interface:
		f.walk(v.Elem(), twin.Elem(), depth+1)
	default:
		f.walkReference(v, twin, depth+1)
	}
}

func (f *handleFinder) walkReference(v, twin reflect.Value, depth int) {
	if v.IsNil() || f.seen[referenceTo(v)] {
		return
	}
	f.seen[referenceTo(v)] = true
	shared := v.UnsafePointer() == twin.UnsafePointer()
	switch {
	case shared && withoutFuncs.Check(v.Type()) != nil:
		f.handles[v.UnsafePointer()] = true
	case v.Kind() == reflect.Pointer:
		f.walk(v.Elem(), twin.Elem(), depth)
	case v.Kind() == reflect.Slice:
		f.walkElements(v, twin, depth)
	default:
		for key, element := range v.Seq2() {
			if other := twin.MapIndex(key); other.IsValid() { // equal keys hold the same pointers
				f.walk(key, key, depth)
				f.walk(element, other, depth)
			}
		}
	}
}

func (f *handleFinder) walkElements(v, twin reflect.Value, depth int) {
	for i := 0; i < min(v.Len(), twin.Len()) && mayRefer(v.Type().Elem()); i++ {
		f.walk(v.Index(i), twin.Index(i), depth)
	}
}
