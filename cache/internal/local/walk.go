package local

import (
	"math"
	"math/bits"
	"reflect"
	"unsafe"
)

const (
	// walkMost limits the parts of a value that are examined, so that a walk takes less than a millisecond.
	walkMost = 4096
	// sampleMost is the number of elements examined per container. It halves with each level of nesting.
	sampleMost = 64
	sampleAll  = math.MaxInt
)

// nested returns the size of the sample for the containers inside one.
func nested(sample int) int {
	if sample == sampleAll {
		return sampleAll
	}
	return sample / 2
}

// walker adds up the memory that a value owns.
type walker struct {
	ownerships *ownerships
	final      bool                     // references of unknown ownership count as owned
	skips      func(reflect.Value) bool // or nil
	seen       map[unsafe.Pointer]struct{}
	left       int

	sampled    bool // elements of a container were skipped
	references bool // the value has a pointer, slice or map
	undecided  bool // a reference of unknown ownership was skipped
}

func newWalker(o *ownerships, final bool) *walker {
	return &walker{ownerships: o, final: final, seen: map[unsafe.Pointer]struct{}{}, left: walkMost}
}

// beyond returns the bytes that v refers to, excluding its own. twin is the same part of a second copy, or
// the zero Value.
func (w *walker) beyond(v, twin reflect.Value, sample int) int64 {
	w.left--
	if w.left < 0 || !v.IsValid() || w.skips != nil && w.skips(v) {
		return 0
	}
	switch v.Kind() {
	case reflect.String:
		return roundUp(int64(v.Len()))
	case reflect.Pointer:
		if v.IsNil() || v.Type().Elem().Size() == 0 || !w.owns(v, twin) {
			return 0
		}
		return roundUp(int64(v.Type().Elem().Size())) + w.beyond(v.Elem(), twinElem(twin, v.Elem()), sample)
	case reflect.Interface:
		if v.IsNil() {
			return 0
		}
		return boxed(v.Elem()) + w.beyond(v.Elem(), twinElem(twin, v.Elem()), sample)
	case reflect.Slice:
		if v.Cap() == 0 || !w.owns(v, twin) {
			return 0
		}
		return roundUp(int64(v.Cap())*int64(v.Type().Elem().Size())) + w.elements(v, twin, sample)
	case reflect.Array:
		return w.elements(v, twin, sample)
	case reflect.Struct:
		var sum int64
		for i := range v.NumField() {
			if refers(v.Field(i).Kind()) {
				sum += w.beyond(v.Field(i), twinField(twin, i), sample)
			}
		}
		return sum
	case reflect.Map:
		if v.IsNil() || !w.owns(v, twin) {
			return 0
		}
		return w.table(v, twin, sample)
	}
	return 0
}

// refers reports whether values of a kind may point to others.
func refers(kind reflect.Kind) bool {
	switch kind {
	case reflect.String, reflect.Pointer, reflect.Interface, reflect.Slice, reflect.Array, reflect.Struct, reflect.Map:
		return true
	}
	return false
}

// elements extrapolates the memory that the elements of a slice or array refer to from a sample.
func (w *walker) elements(v, twin reflect.Value, sample int) int64 {
	n := v.Len()
	if n == 0 || !refers(v.Type().Elem().Kind()) {
		return 0
	}
	looked := min(n, max(2, sample))
	var sum int64
	for i := range looked {
		from, to := i*n/looked, (i+1)*n/looked
		offset, _ := bits.Mul64(uint64(i)*goldenRatio, uint64(to-from))
		at := from + int(offset)
		sum += w.beyond(v.Index(at), twinIndex(twin, at), nested(sample))
	}
	w.sampled = w.sampled || looked < n
	return sum * int64(n) / int64(looked)
}

// table estimates the size of a map and its contents. Maps have groups of eight slots, which are at most
// seven eighths full.
func (w *walker) table(v, twin reflect.Value, sample int) int64 {
	const header, slots = 48, 8
	t := v.Type()
	n := v.Len()
	if n == 0 {
		return header
	}
	groups := 1
	for n > slots && groups*slots*7/8 < n {
		groups *= 2
	}
	size := header + roundUp(int64(groups)*(slots+slots*int64(t.Key().Size()+t.Elem().Size())))
	if !refers(t.Key().Kind()) && !refers(t.Elem().Kind()) {
		return size
	}
	looked := 0
	sum := int64(0)
	for iter := v.MapRange(); looked < max(2, sample) && iter.Next(); looked++ {
		key := iter.Key()
		other := twinMapIndex(twin, key)
		var otherKey reflect.Value
		if other.IsValid() { // equal keys hold the same pointers
			otherKey = key
		}
		sum += w.beyond(key, otherKey, nested(sample)) + w.beyond(iter.Value(), other, nested(sample))
	}
	w.sampled = w.sampled || looked < n
	return size + sum*int64(n)/int64(looked)
}

// boxed returns the bytes that an interface allocates for its value.
func boxed(v reflect.Value) int64 {
	switch v.Kind() {
	case reflect.Pointer, reflect.Map, reflect.Chan, reflect.Func, reflect.UnsafePointer, reflect.Bool:
		return 0
	}
	return roundUp(int64(v.Type().Size()))
}

// roundUp approximates the allocator's size classes.
func roundUp(n int64) int64 {
	switch {
	case n <= 0:
		return 0
	case n <= 8:
		return 8
	case n <= 512:
		return (n + 15) &^ 15
	case n <= 32<<10:
		step := int64(1) << (uint(math.Ilogb(float64(n))) - 3)
		return (n + step - 1) / step * step
	}
	return (n + 8191) &^ 8191
}
