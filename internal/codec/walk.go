package codec

import (
	"encoding"
	"encoding/binary"
	"reflect"
	"unsafe"

	"github.com/cespare/xxhash/v2"
)

// walker visits the parts of a value that an encoder follows.
type walker struct {
	tagKey string // a field whose tag has "-" for it is omitted
	// visit gets each time and byte slice, and the other scalars that are in interfaces. Where possible, it gets that interface. It may be nil.
	visit func(leaf reflect.Value, at place) (changed bool)

	open map[reference]bool // from trackedDepth on: true for those that lead to the present part, and false for those that are finished
	err  error
}

// place describes where a part of a value is.
type place struct {
	path        pathHash
	position    positionHash
	depth       int
	inInterface bool
}

// pathHash is the hash of the names of the fields that lead to a part. It is stored in notes.
type pathHash uint16

func (h pathHash) field(name string) pathHash {
	for i := range len(name) {
		h = h*31 + pathHash(name[i])
	}
	return h*31 + '.'
}

// positionHash is the hash of the fields, indexes and keys that lead to a part. It is stored in notes.
type positionHash uint64

func (h positionHash) step(n uint64) positionHash {
	var both [16]byte
	binary.BigEndian.PutUint64(both[:], uint64(h))
	binary.BigEndian.PutUint64(both[8:], n)
	return positionHash(xxhash.Sum64(both[:]))
}

// key tells apart the keys that JSON can store. It reads no other key, because one can lead to a cycle.
func (h positionHash) key(key reflect.Value) positionHash {
	switch {
	case key.Kind() == reflect.String:
		return h.step(xxhash.Sum64String(key.String()))
	case key.CanInt():
		return h.step(uint64(key.Int()))
	case key.CanUint():
		return h.step(key.Uint())
	}
	marshaler, isText := reflect.TypeAssert[encoding.TextMarshaler](key)
	isNil := key.Kind() == reflect.Pointer && key.IsNil()
	if !isText || isNil {
		return h
	}
	text, _ := marshaler.MarshalText() // the encoder reports an error
	return h.step(xxhash.Sum64(text))
}

type reference struct {
	to     unsafe.Pointer
	of     reflect.Type
	length int
}

// referenceTo identifies a pointer, slice or map.
func referenceTo(v reflect.Value) reference {
	r := reference{to: v.UnsafePointer(), of: v.Type()}
	if v.Kind() == reflect.Slice {
		r.length = v.Len()
	}
	return r
}

const (
	// MaxDepth is the longest chain of pointers, slices, maps and interfaces that is encoded or copied. Both are recursive, and a
	// stack overflow ends the process.
	MaxDepth = 10_000
	// trackedDepth spares ordinary values the search for cycles.
	trackedDepth = 12

	errCycle = Error("the value refers to itself, or is nested too deeply")
)

// CheckAcyclic fails if an encoder would never finish a value, unless it omits the fields whose tag for its name is "-".
func CheckAcyclic(v reflect.Value, codecName string) error {
	w := walker{tagKey: codecName}
	w.walk(v, place{})
	return w.err
}

// walk reports whether visit has changed a part of v.
func (w *walker) walk(v reflect.Value, at place) (changed bool) {
	kind := v.Kind()
	switch {
	case w.err != nil, isScalar(kind) && !at.inInterface:
		return false
	case isScalar(kind), isBytes(v.Type()), kind == reflect.Struct && describe(v.Type()).isTime:
		return w.visit != nil && v.CanInterface() && kind != reflect.Array && w.visit(v, at)
	}

	switch {
	case kind == reflect.Struct:
		return w.walkFields(v, at)
	case kind == reflect.Array:
		return w.walkElements(v, at)
	case v.IsNil():
		return false
	}

	at.depth++
	if at.depth > trackedDepth && kind != reflect.Interface {
		r := referenceTo(v)
		open, seen := w.open[r]
		if open || at.depth > MaxDepth {
			w.err = errCycle
		}
		if seen || w.err != nil {
			return false
		}
		if w.open == nil {
			w.open = map[reference]bool{}
		}
		w.open[r] = true
		defer func() { w.open[r] = false }()
	}
	switch kind {
	case reflect.Interface:
		at.inInterface = true
		if isScalar(v.Elem().Kind()) {
			return w.visit != nil && v.CanInterface() && w.visit(v, at)
		}
		return w.walk(v.Elem(), at)
	case reflect.Pointer:
		return w.walk(v.Elem(), at)
	case reflect.Slice:
		return w.walkElements(v, at)
	}
	return w.walkEntries(v, at)
}

func (w *walker) walkFields(v reflect.Value, at place) (changed bool) {
	info := describe(v.Type())
	for i := range info.fields {
		f := &info.fields[i]
		skipped := isScalar(f.Type.Kind()) && !at.inInterface
		declaredOmitted := f.transient && (info.custom || w.tagKey != "json") // only that shows what a method or another codec omits
		if skipped || declaredOmitted || !isEncoded(f.StructField, w.tagKey) {
			continue
		}
		inner := at
		inner.path = at.path.field(f.Name)
		inner.position = at.position.step(xxhash.Sum64String(f.Name))
		changed = w.walk(v.Field(f.Index[0]), inner) || changed
	}
	return changed
}

func (w *walker) walkElements(list reflect.Value, at place) (changed bool) {
	if isScalar(list.Type().Elem().Kind()) && !at.inInterface {
		return false
	}
	for i := range list.Len() {
		inner := at
		inner.position = at.position.step(uint64(i))
		changed = w.walk(list.Index(i), inner) || changed
	}
	return changed
}

// walkEntries visits the values of a map, which can only be changed through a copy.
func (w *walker) walkEntries(m reflect.Value, at place) (changed bool) {
	skipped := isScalar(m.Type().Elem().Kind()) && !at.inInterface
	if skipped || !m.CanInterface() {
		return false
	}
	key := reflect.New(m.Type().Key()).Elem()
	element := reflect.New(m.Type().Elem()).Elem()
	for entry := m.MapRange(); entry.Next(); {
		key.SetIterKey(entry)
		element.SetIterValue(entry)
		inner := at
		if w.visit != nil { // another codec may not call the methods of a key
			inner.position = at.position.key(key)
		}
		if w.walk(element, inner) {
			m.SetMapIndex(key, element)
			changed = true
		}
	}
	return changed
}
