package tables

import (
	"hash/maphash"
	"math"
	"reflect"
	"slices"
	"strings"
	"time"
	"unsafe"

	"github.com/go-nearside/nearside/cache/internal/deepcopy"
	"github.com/go-nearside/nearside/internal/codec"
)

// differences returns the paths at which two entries differ, except in the ignored fields.
func (ignored ignoredFields) differences(a, b deepcopy.Source) []string {
	isIgnored := func(path string) bool {
		return slices.ContainsFunc(strings.Split(strings.TrimPrefix(path, ".Value"), "."), ignored.has)
	}
	return slices.DeleteFunc(codec.Diff(reflect.ValueOf(a), reflect.ValueOf(b)), isIgnored)
}

func (f *function) equalEntries(a, b deepcopy.Source) bool {
	return len(f.ignored.Load().differences(a, b)) == 0
}

// equalButForOrder reports whether two entries differ only in the order of their slices, in ignored fields, and in the keys of
// maps that are named like those.
func (ignored ignoredFields) equalButForOrder(a, b deepcopy.Source) bool {
	seed := maphash.MakeSeed()
	hash := func(entry deepcopy.Source) uint64 {
		h := unorderedHash{ignored: ignored, seed: seed, known: map[reference]uint64{}}
		return h.of(reflect.ValueOf(entry.Value))
	}
	return hash(a) == hash(b)
}

// unorderedHash hashes a value. It adds up the hashes of elements, so their order has no effect.
type unorderedHash struct {
	ignored ignoredFields
	seed    maphash.Seed
	known   map[reference]uint64 // 0 while it is being hashed, which ends a cycle
	depth   int
}

type reference struct {
	to     unsafe.Pointer
	of     reflect.Type
	length int
}

func (h *unorderedHash) pair(a, b uint64) uint64 { return maphash.Comparable(h.seed, [2]uint64{a, b}) }

func (h *unorderedHash) of(v reflect.Value) uint64 {
	switch kind := v.Kind(); {
	case !v.IsValid():
		return 0
	case v.CanInt():
		return uint64(v.Int())
	case v.CanUint():
		return v.Uint()
	case v.CanFloat():
		return math.Float64bits(v.Float())
	case v.CanComplex():
		return maphash.Comparable(h.seed, v.Complex())
	case kind == reflect.Bool:
		return maphash.Comparable(h.seed, v.Bool())
	case kind == reflect.String:
		return maphash.String(h.seed, v.String())
	case kind == reflect.Interface && !v.IsNil():
		return h.pair(maphash.Comparable(h.seed, v.Elem().Type()), h.of(v.Elem()))
	case kind == reflect.Interface:
		return 0
	case kind == reflect.Struct:
		return h.ofStruct(v)
	case kind == reflect.Array, isBytes(v.Type()):
		return h.ofSequence(v)
	}
	return h.ofReference(v)
}

func (h *unorderedHash) ofStruct(v reflect.Value) (sum uint64) {
	if v.Type() == timeType && v.CanInterface() {
		t, _ := reflect.TypeAssert[time.Time](v)
		return maphash.String(h.seed, t.Format(time.RFC3339Nano))
	}
	for field, value := range v.Fields() {
		skipped := h.ignored.has(field.Name) || field.Tag.Get("nearside") == "transient" || field.Type == locationType
		if !skipped {
			sum = h.pair(sum, h.of(value))
		}
	}
	return sum
}

var locationType = reflect.TypeFor[*time.Location]()

func (h *unorderedHash) ofSequence(v reflect.Value) (sum uint64) {
	if isBytes(v.Type()) {
		return maphash.Bytes(h.seed, v.Bytes())
	}
	for i := range v.Len() {
		sum = h.pair(sum, h.of(v.Index(i)))
	}
	return sum
}

// ofReference hashes a pointer, slice or map.
func (h *unorderedHash) ofReference(v reflect.Value) (sum uint64) {
	r := reference{to: v.UnsafePointer(), of: v.Type()}
	if v.Kind() == reflect.Slice {
		r.length = v.Len()
	}
	if sum, ok := h.known[r]; ok || v.IsNil() || h.depth > deepcopy.MaxDepth { // a skipped field can hide a shorter way
		return sum
	}
	h.known[r] = 0
	h.depth++
	defer func() { h.depth-- }()

	switch v.Kind() {
	case reflect.Pointer:
		sum = h.pair(0, h.of(v.Elem()))
	case reflect.Slice:
		for i := range v.Len() {
			sum += h.pair(0, h.of(v.Index(i)))
		}
	case reflect.Map:
		for key, value := range v.Seq2() {
			if key.Kind() != reflect.String || !h.ignored.has(key.String()) {
				sum += h.pair(h.of(key), h.of(value))
			}
		}
	}
	h.known[r] = sum
	return sum
}
