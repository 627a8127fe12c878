package deepcopy

import (
	"reflect"
	"unsafe"

	"github.com/go-nearside/nearside/internal/codec"
)

// Source is a private value that is safe to copy, also concurrently. The zero Source holds nil.
type Source struct {
	Value any      // must not be modified
	Tags  []string `nearside:"transient"` // for the cache that holds it

	handles map[unsafe.Pointer]bool `nearside:"transient"` // see Skips
}

// New returns a Source with a copy of v.
func (c *Copier) New(v any) (s Source, err error) {
	s.Value, err = c.Copy(Source{Value: v})
	if err != nil || len(c.funcs) == 0 {
		return s, err
	}
	twin, err := c.Copy(s)
	if err == nil {
		s.handles, err = findHandles(s.Value, twin)
	}
	return s, err
}

// Copy returns a copy that the caller owns. It panics if a Func does.
func (c *Copier) Copy(s Source) (any, error) {
	copied := s.Value
	state := copying{depth: -1} // the interface that holds the value is no part of it
	obstacle := state.deepen(c.planOf(reflect.TypeFor[any](), nil), unsafe.Pointer(&copied))
	if err := state.finish(obstacle); err != nil {
		return nil, err
	}
	return copied, nil
}

// A Func may leave a pointer to something that other goroutines use, such as a database pool or the descriptor of a message.
// Reading that could end the process, so whatever measures or compares a Source must skip it.

// Skips reports whether a part of the value is a lock, the state of a message, or a handle. A handle is a pointer, slice or
// map that all copies share, and whose type cannot be copied without a Func.
func (s Source) Skips(part reflect.Value) bool {
	switch part.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Map:
		return s.handles[part.UnsafePointer()]
	case reflect.Struct:
		return isState(part.Type())
	}
	return false
}

func isState(t reflect.Type) bool { return codec.Synchronizes(t) || codec.IsMessageStateType(t) }

// handleFinder compares the addresses in two copies.
type handleFinder struct {
	handles map[unsafe.Pointer]bool
	seen    map[original]bool
	tooDeep bool
}

func findHandles(value, twin any) (map[unsafe.Pointer]bool, error) {
	f := handleFinder{handles: map[unsafe.Pointer]bool{}, seen: map[original]bool{}}
	f.walk(reflect.ValueOf(value), reflect.ValueOf(twin), 0)
	if f.tooDeep {
		return nil, tooDeep
	}
	return f.handles, nil
}

// walk visits a part of the value. Where the twin lacks that part, nothing is shared.
func (f *handleFinder) walk(v, twin reflect.Value, depth int) {
	if !v.IsValid() || !twin.IsValid() || v.Type() != twin.Type() || isFlat(v.Type()) || isState(v.Type()) {
		return
	}
	if depth > codec.MaxDepth {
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
	case reflect.Pointer, reflect.Slice, reflect.Map:
		f.walkReference(v, twin, depth+1)
	}
}

func (f *handleFinder) walkReference(v, twin reflect.Value, depth int) {
	at := original{at: v.UnsafePointer(), plan: plain.planOf(v.Type(), nil)}
	if v.Kind() == reflect.Slice {
		at.length = v.Len()
	}
	if v.IsNil() || f.seen[at] {
		return
	}
	f.seen[at] = true
	shared := v.UnsafePointer() == twin.UnsafePointer()
	switch {
	case shared && plain.Check(v.Type()) != nil:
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
	for i := 0; i < min(v.Len(), twin.Len()) && !isFlat(v.Type().Elem()); i++ {
		f.walk(v.Index(i), twin.Index(i), depth)
	}
}

func isFlat(t reflect.Type) bool { return plain.planOf(t, nil).flat }
