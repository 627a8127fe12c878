package tables

import (
	"hash/maphash"
	"maps"
	"math"
	"reflect"
	"time"
	"unsafe"

	"github.com/go-nearside/nearside/internal/codec"
	"github.com/go-nearside/nearside/internal/deepcopy"
)

// differences returns the paths at which two entries differ, except in the ignored fields and in the keys of maps
// that are named like those.
func (ignored ignoredFields) differences(a, b deepcopy.Source) []string {
	return codec.Diff(reflect.ValueOf(&a.Value).Elem(), reflect.ValueOf(&b.Value).Elem(), ignored.has, skippedInEither(a, b))
}

func skippedInEither(a, b deepcopy.Source) func(reflect.Value) bool {
	return func(part reflect.Value) bool { return a.Skips(part) || b.Skips(part) }
}

func (f *function) equalEntries(a, b deepcopy.Source) bool {
	return len(f.ignored.Load().differences(a, b)) == 0
}

// precision is how much of each number, string or other scalar a comparison uses.
type precision uint8

const (
	exact     precision = iota
	unordered           // what the order of the rows in an aggregate cannot change: the bytes in any order, and a rounded float
	shapeOnly           // nothing, which leaves the lengths of slices and maps, and which values are nil or NULL
)

// equalInAnyOrder compares two entries, except in the order of their slices and in what differences skips.
func (ignored ignoredFields) equalInAnyOrder(a, b deepcopy.Source, p precision) bool {
	seed := maphash.MakeSeed()
	skips := skippedInEither(a, b)
	parts := func(entry deepcopy.Source) map[uint64]int {
		root := reflect.ValueOf(entry.Value)
		whole := valueHash{ignored: ignored, skips: skips, seed: seed, precision: p, known: map[reference]uint64{}, open: map[reference]bool{}}
		sum := whole.of(root)
		if !whole.cyclic {
			return map[uint64]int{sum: 1}
		}
		divided := valueHash{ignored: ignored, skips: skips, seed: seed, precision: p, known: map[reference]uint64{}, open: map[reference]bool{}, step: 1}
		return divided.ofParts(root)
	}
	return maps.Equal(parts(a), parts(b))
}

// valueHash hashes a value. It adds up the hashes of the elements whose order has no effect.
type valueHash struct {
	ignored   ignoredFields
	skips     func(reflect.Value) bool
	seed      maphash.Seed
	precision precision
	known     map[reference]uint64
	open      map[reference]bool // those that are being hashed
	cyclic    bool               // one of those has been reached again, or they would overflow the stack

	step  int // what each pointer, slice or map adds to the depth; 0 unless the value is divided into parts
	depth int
	parts []reflect.Value // that have yet to be hashed
}

// partDepth is the depth at which a new part of a value with a cycle begins. Ending the cycle where it closes would make a hash
// depend on the element that is visited first.
const partDepth = 8

// ofParts counts the parts of a value that have each hash.
func (h *valueHash) ofParts(root reflect.Value) map[uint64]int {
	hashes := map[uint64]int{h.of(root): 1}
	for len(h.parts) > 0 {
		part := h.parts[0]
		h.parts = h.parts[1:]
		hashes[h.of(part)]++
	}
	return hashes
}

type reference struct {
	to            unsafe.Pointer
	of            reflect.Type
	length, depth int
}

func (h *valueHash) pair(a, b uint64) uint64 { return maphash.Comparable(h.seed, [2]uint64{a, b}) }

func (h *valueHash) of(v reflect.Value) uint64 {
	switch kind := v.Kind(); {
	case !v.IsValid(), h.skips(v), kind == reflect.Func, kind == reflect.Chan, kind == reflect.UnsafePointer:
		return 0
	case h.precision == shapeOnly && isScalar(v):
		return 0
	case v.CanInt():
		return uint64(v.Int())
	case v.CanUint():
		return v.Uint()
	case v.CanFloat() && h.precision == unordered:
		return uint64(math.Float32bits(rounded(v.Float())))
	case v.CanFloat():
		return math.Float64bits(v.Float())
	case v.CanComplex():
		return maphash.Comparable(h.seed, v.Complex())
	case kind == reflect.Bool:
		return maphash.Comparable(h.seed, v.Bool())
	case kind == reflect.String:
		return h.ofText([]byte(v.String()))
	case isBytes(v.Type()):
		return h.ofText(v.Bytes())
	case kind == reflect.Interface && !v.IsNil():
		return h.pair(maphash.Comparable(h.seed, v.Elem().Type()), h.of(v.Elem()))
	case kind == reflect.Interface:
		return 0
	case kind == reflect.Struct:
		return h.ofStruct(v)
	case kind == reflect.Array:
		return h.ofArray(v)
	}
	return h.ofReference(v)
}

// rounded drops the rounding errors of a sum, also if its terms cancel each other.
func rounded(sum float64) float32 {
	const places = 1e4
	r := float32(math.Round(sum*places) / places)
	if r == 0 { // of either sign
		return 0
	}
	return r
}

func isScalar(v reflect.Value) bool {
	isNumber := v.CanInt() || v.CanUint() || v.CanFloat() || v.CanComplex()
	return isNumber || v.Kind() == reflect.Bool || v.Kind() == reflect.String || isBytes(v.Type()) || v.Type() == timeType
}

func (h *valueHash) ofText(text []byte) (sum uint64) {
	if h.precision == exact {
		return maphash.Bytes(h.seed, text)
	}
	for _, b := range text {
		sum += maphash.Comparable(h.seed, b)
	}
	return sum
}

var timeType = reflect.TypeFor[time.Time]()

func (h *valueHash) ofStruct(v reflect.Value) (sum uint64) {
	if v.Type() == timeType && v.CanInterface() {
		t, _ := reflect.TypeAssert[time.Time](v)
		return maphash.String(h.seed, t.Format(time.RFC3339Nano))
	}
	for field, value := range v.Fields() {
		mayBeStale := h.ignored.has(field.Name) || field.Tag.Get("nearside") == "transient"
		isState := field.Type == locationType || codec.IsMessageState(v.Type(), field)
		isNull := field.Name == "Valid" && value.Kind() == reflect.Bool && !value.Bool() // as in sql.NullString
		if isNull && !mayBeStale {
			sum++
		}
		if !mayBeStale && !isState {
			sum = h.pair(sum, h.of(value))
		}
	}
	return sum
}

var locationType = reflect.TypeFor[*time.Location]()

func (h *valueHash) ofArray(v reflect.Value) (sum uint64) {
	for i := range v.Len() {
		sum = h.pair(sum, h.of(v.Index(i)))
	}
	return sum
}

// ofReference hashes a pointer, slice or map.
func (h *valueHash) ofReference(v reflect.Value) (sum uint64) {
	r := reference{to: v.UnsafePointer(), of: v.Type(), depth: h.depth}
	if v.Kind() == reflect.Slice {
		r.length = v.Len()
	}
	if sum, ok := h.known[r]; ok || v.IsNil() {
		return sum
	}
	if h.depth == partDepth {
		h.known[r] = 0
		h.parts = append(h.parts, v)
		return 0
	}
	if h.open[r] || len(h.open) > codec.MaxDepth {
		h.cyclic = true
		return 0
	}
	h.open[r] = true
	defer delete(h.open, r)
	h.depth += h.step
	defer func() { h.depth -= h.step }()

	switch kind := v.Kind(); {
	case kind == reflect.Pointer:
		sum = h.pair(0, h.of(v.Elem()))
	case kind == reflect.Slice:
		for i := range v.Len() {
			sum += h.pair(0, h.of(v.Index(i)))
		}
	case kind == reflect.Map:
		for key, value := range v.Seq2() {
			if key.Kind() != reflect.String || !h.ignored.has(key.String()) {
				sum += h.pair(h.of(key), h.of(value))
			}
		}
	}
	h.known[r] = sum
	return sum
}
