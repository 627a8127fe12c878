package local

import (
	"math"
	"math/bits"
	"reflect"
	"sync/atomic"
	"unsafe"
)

// Sizes estimates the heap that the entries of a cache retain. Large values are measured. Small ones
// are sampled, and the sample's ratio of decoded to encoded size applies to the others. While samples
// contradict that ratio, every value is measured.
type Sizes struct {
	entry        int64 // of each entry, without its key's bytes and what its value points to
	fills        atomic.Uint64
	measureUntil atomic.Uint64 // the last fill that is measured regardless of sampling
	decoded      atomic.Uint64 // running sums of the measured values; see forgetAbove
	encoded      atomic.Uint64
}

const (
	sampleEvery = 64
	// measureRun is how many values are measured at the start, and after one that the ratio misjudged.
	// It is long enough to contain the next of a rare kind.
	measureRun = 2048

	// goldenRatio is a fraction of 2^64 whose multiples spread samples evenly over any periodic pattern.
	goldenRatio = 0x9e3779b97f4a7c15

	// storeOverhead is the size of a node and of its records in ristretto.
	storeOverhead = 184
	// sampleBelow is the encoded size from which every value is measured.
	sampleBelow = 1024
	// forgetAbove is the encoded total at which both sums are halved, so that recent values count most.
	forgetAbove = 1 << 16
)

func NewSizes[K comparable, V any]() *Sizes {
	return &Sizes{entry: roundUp(int64(unsafe.Sizeof(Entry[K, V]{}))) + storeOverhead}
}

// Of estimates the size of an entry. key is the size of its key and tags, and encoded is the
// uncompressed length of the value, or 0 if unknown.
func (s *Sizes) Of(value reflect.Value, key, encoded int) int64 {
	if encoded == 0 || encoded >= sampleBelow {
		return s.entry + int64(key) + measure(value, encoded)
	}
	ratio := 1.0
	if e := s.encoded.Load(); e > 0 {
		ratio = float64(s.decoded.Load()) / float64(e)
	}
	estimate, n := int64(ratio*float64(encoded)), s.fills.Add(1)
	if n > max(measureRun, s.measureUntil.Load()) && n*goldenRatio > math.MaxUint64/sampleEvery {
		return s.entry + int64(key) + estimate
	}
	measured := measure(value, encoded)
	s.learn(measured, encoded)
	if max(measured-estimate, estimate-measured) > (s.entry+measured)/4 {
		s.measureUntil.Store(n + measureRun)
	}
	return s.entry + int64(key) + measured
}

// Retained estimates the bytes that a value points to.
func Retained(value reflect.Value) int64 { return newWalker().beyond(value, sampleMost) }

// measure is like Retained for a value whose encoded size is known. That size is the minimum if the
// walk was partial, because a skipped element may hold most of the data.
func measure(value reflect.Value, encoded int) int64 {
	w := newWalker()
	size := w.beyond(value, sampleMost)
	if w.sampled || w.left < 0 {
		return max(size, int64(encoded))
	}
	return size
}

func (s *Sizes) learn(decoded int64, encoded int) {
	s.decoded.Add(uint64(decoded))
	if s.encoded.Add(uint64(max(1, encoded))) > forgetAbove { // races with other fills, which only skews the estimate
		s.decoded.Store(s.decoded.Load() / 2)
		s.encoded.Store(s.encoded.Load() / 2)
	}
}

const (
	// walkMost bounds the parts of a value that are looked at: a walk takes less than a
	// millisecond.
	walkMost = 4096
	// sampleMost is how many elements of a container are looked at, of one inside of it half as
	// many, and so on.
	sampleMost = 64
)

// walker adds up what a value points to.
type walker struct {
	seen    map[unsafe.Pointer]struct{}
	left    int
	sampled bool // elements of a container were skipped
}

func newWalker() *walker { return &walker{seen: map[unsafe.Pointer]struct{}{}, left: walkMost} }

// beyond returns the bytes that a value refers to, without its own.
func (w *walker) beyond(v reflect.Value, sample int) int64 {
	if w.left--; w.left < 0 || !v.IsValid() {
		return 0
	}
	switch v.Kind() {
	case reflect.String:
		return roundUp(int64(v.Len()))
	case reflect.Pointer:
		if v.IsNil() || !w.first(v.UnsafePointer()) {
			return 0
		}
		return roundUp(int64(v.Type().Elem().Size())) + w.beyond(v.Elem(), sample)
	case reflect.Interface:
		if v.IsNil() {
			return 0
		}
		return boxed(v.Elem()) + w.beyond(v.Elem(), sample)
	case reflect.Slice:
		if v.IsNil() || !w.first(v.UnsafePointer()) {
			return 0
		}
		return roundUp(int64(v.Cap())*int64(v.Type().Elem().Size())) + w.elements(v, sample)
	case reflect.Array:
		return w.elements(v, sample)
	case reflect.Struct:
		var sum int64
		for i := range v.NumField() {
			if refers(v.Field(i).Kind()) {
				sum += w.beyond(v.Field(i), sample)
			}
		}
		return sum
	case reflect.Map:
		if v.IsNil() || !w.first(v.UnsafePointer()) {
			return 0
		}
		return w.table(v, sample)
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

// first reports whether something is seen for the first time: so shared parts count once, and cycles
// end.
func (w *walker) first(at unsafe.Pointer) bool {
	_, again := w.seen[at]
	w.seen[at] = struct{}{}
	return !again
}

// elements returns what the elements of a slice or an array refer to, from some of them.
func (w *walker) elements(v reflect.Value, sample int) int64 {
	n := v.Len()
	if n == 0 || !refers(v.Type().Elem().Kind()) {
		return 0
	}
	looked := min(n, max(2, sample))
	var sum int64
	for i := range looked {
		from, to := i*n/looked, (i+1)*n/looked
		offset, _ := bits.Mul64(uint64(i)*goldenRatio, uint64(to-from))
		sum += w.beyond(v.Index(from+int(offset)), sample/2)
	}
	w.sampled = w.sampled || looked < n
	return sum * int64(n) / int64(looked)
}

// table returns the size of a map with all that it refers to: groups of eight slots, at most seven
// eighths full.
func (w *walker) table(v reflect.Value, sample int) int64 {
	const header, slots = 48, 8
	t, n := v.Type(), v.Len()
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
	looked, sum := 0, int64(0)
	for iter := v.MapRange(); looked < max(2, sample) && iter.Next(); looked++ {
		sum += w.beyond(iter.Key(), sample/2) + w.beyond(iter.Value(), sample/2)
	}
	w.sampled = w.sampled || looked < n
	return size + sum*int64(n)/int64(looked)
}

// boxed is what an interface takes for the value in it.
func boxed(v reflect.Value) int64 {
	switch v.Kind() {
	case reflect.Pointer, reflect.Map, reflect.Chan, reflect.Func, reflect.UnsafePointer, reflect.Bool:
		return 0
	}
	return roundUp(int64(v.Type().Size()))
}

// roundUp is about what the allocator takes for a number of bytes.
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
