package local

import (
	"math"
	"reflect"
	"sync/atomic"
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
	walks        atomic.Uint64
	ownerships   ownerships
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

// NewSizes returns an estimator for entries whose Row has the given size.
func NewSizes(row uintptr) *Sizes { return &Sizes{entry: roundUp(int64(row)) + storeOverhead} }

// Of estimates the size of an entry. key is the size of its key and tags, and encoded is the
// uncompressed length of the value, or 0 if unknown. No other goroutine may have the value yet.
//
// decodeAgain returns a second copy of the value, or the zero Value if that fails; see shared.go. If it is
// nil, the value is assumed to own all its memory.
func (s *Sizes) Of(value reflect.Value, key, encoded int, decodeAgain func() reflect.Value) int64 {
	if encoded == 0 || encoded >= sampleBelow {
		return s.entry + int64(key) + s.measure(value, encoded, decodeAgain)
	}
	ratio := 1.0
	if e := s.encoded.Load(); e > 0 {
		ratio = float64(s.decoded.Load()) / float64(e)
	}
	estimate := int64(ratio * float64(encoded))
	n := s.fills.Add(1)
	if n > max(measureRun, s.measureUntil.Load()) && n*goldenRatio > math.MaxUint64/sampleEvery {
		return s.entry + int64(key) + estimate
	}
	measured := s.measure(value, encoded, decodeAgain)
	s.learn(measured, encoded)
	if max(measured-estimate, estimate-measured) > (s.entry+measured)/4 {
		s.measureUntil.Store(n + measureRun)
	}
	return s.entry + int64(key) + measured
}

// Retained estimates the bytes that a value points to, from a sample of its parts.
func Retained(value reflect.Value) int64 {
	return newWalker(new(ownerships), true).beyond(value, reflect.Value{}, sampleMost)
}

// RetainedByAll is Retained for a value whose size is not bounded by an encoding. It visits every part, except those
// that skips accepts. That may be nil.
func RetainedByAll(value reflect.Value, skips func(reflect.Value) bool) int64 {
	w := newWalker(new(ownerships), true)
	w.skips = skips
	w.left = math.MaxInt
	return w.beyond(value, reflect.Value{}, sampleAll)
}

// needsTwin reports whether a walk must be repeated with a second copy of its value, to find the memory that values
// share. Some walks are repeated although that is known, because it may change.
func (s *Sizes) needsTwin(w *walker) bool {
	if w.undecided {
		return true
	}
	if !w.references {
		return false
	}
	walks := s.walks.Add(1)
	return walks%sampleEvery == 0
}

// measure is like Retained for a value whose encoded size is known. That size is the minimum if the
// walk was partial, because a skipped element may hold most of the data.
func (s *Sizes) measure(value reflect.Value, encoded int, decodeAgain func() reflect.Value) int64 {
	w := newWalker(&s.ownerships, decodeAgain == nil)
	size := w.beyond(value, reflect.Value{}, sampleMost)
	if decodeAgain != nil && s.needsTwin(w) {
		twin := decodeAgain()
		w = newWalker(&s.ownerships, true)
		size = w.beyond(value, twin, sampleMost)
	}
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
