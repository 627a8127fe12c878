package local

import (
	"encoding/json"
	"fmt"
	"reflect"
	"runtime"
	"strings"
	"testing"
	"time"
	"unsafe"

	"github.com/go-nearside/nearside/internal/dev/redistest"
)

type sizedRow struct {
	ID      int
	Name    string
	Email   string
	Created time.Time
	Active  bool
}

type sizedTree struct {
	Next  *sizedTree
	Value int
}

// The estimate is compared with the garbage collector's figure, for values of very different shapes.
func TestSizes_EstimateMatchesTheHeap_Long(t *testing.T) {
	redistest.Slow(t)
	zone := time.FixedZone("", 5*3600+1800)
	row := func(n int, at time.Time) sizedRow {
		return sizedRow{n, fmt.Sprint("name ", n), fmt.Sprint("somebody", n, "@example.org"), at.Add(time.Duration(n) * time.Second), true}
	}
	rows := func(n int, at time.Time) (out []sizedRow) {
		for i := range 50 {
			out = append(out, row(n+i, at))
		}
		return out
	}
	utc := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	t.Run("slices of structs", func(t *testing.T) { compareHeap(t, 500, func(n int) []sizedRow { return rows(n, utc) }) })
	t.Run("a flat struct", func(t *testing.T) { compareHeap(t, 20_000, func(n int) sizedRow { return row(n, utc) }) })
	t.Run("times in a zone", func(t *testing.T) { compareHeap(t, 500, func(n int) []sizedRow { return rows(n, utc.In(zone)) }) })
	t.Run("slices of pointers", func(t *testing.T) {
		compareHeap(t, 500, func(n int) (out []*sizedRow) {
			for _, r := range rows(n, utc) {
				out = append(out, &r)
			}
			return out
		})
	})
	t.Run("slices of zeros", func(t *testing.T) { compareHeap(t, 5000, func(int) []int { return make([]int, 300) }) })
	t.Run("maps of anything", func(t *testing.T) {
		compareHeap(t, 5000, func(n int) map[string]any {
			return map[string]any{"id": n, "tags": []string{"a", "b"}, "nested": map[string]any{"x": 1.5, "y": "z"}, "name": fmt.Sprint("n", n)}
		})
	})
	t.Run("empty objects", func(t *testing.T) {
		compareHeap(t, 500, func(int) (out []any) {
			for range 100 {
				out = append(out, map[string]any{})
			}
			return out
		})
	})
	t.Run("long strings", func(t *testing.T) { compareHeap(t, 5000, func(n int) string { return fmt.Sprintf("%01000d", n) }) })
}

func compareHeap[V any](t *testing.T, n int, value func(n int) V) {
	t.Helper()
	s := NewSizes(unsafe.Sizeof(Row[string, V]{}))
	heap := func() int64 {
		runtime.GC()
		runtime.GC()
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	before := heap()
	entries, estimate := make([]*Row[string, V], n), int64(0)
	for i := range n {
		raw, err := json.Marshal(value(i))
		if err != nil {
			t.Fatal(err)
		}
		e := &Row[string, V]{Keyed: Keyed[string]{Key: fmt.Sprintf("key %d", i)}}
		if err := json.Unmarshal(raw, &e.Value); err != nil {
			t.Fatal(err)
		}
		entries[i] = e
		estimate += s.Of(reflect.ValueOf(&e.Value).Elem(), len(e.Key), len(raw), nil) - storeOverhead
	}
	took := heap() - before
	if ratio := float64(took) / float64(estimate); ratio > 1.5 || ratio < 1/1.5 {
		t.Errorf("%d values take %d bytes of the heap, estimated as %d: %.2f", n, took, estimate, ratio)
	} else {
		t.Logf("%.2f", ratio)
	}
	runtime.KeepAlive(entries)
}

// Cycles terminate, and a huge value is only sampled.
func TestSizes_MeasurementTimeIsBounded(t *testing.T) {
	ring := &sizedTree{Value: 1}
	ring.Next = ring
	for name, v := range map[string]any{
		"a cycle": ring,
		"a large table": func() map[int]string {
			m := map[int]string{}
			for i := range 100_000 {
				m[i] = "a string"
			}
			return m
		}(),
		"deep slices": [][][][]string{{{{"a", "b"}}}},
		"nothing":     (*sizedTree)(nil),
	} {
		w := newWalker(new(ownerships), true)
		size := w.beyond(reflect.ValueOf(v), reflect.Value{}, sampleMost)
		if w.left < walkMost-walkMost/2 {
			t.Errorf("%s: %d parts were looked at", name, walkMost-w.left)
		}
		if name == "a large table" && (size < 3_000_000 || size > 12_000_000) {
			t.Errorf("%s: %d bytes", name, size)
		}
	}
}

// Two values of equal encoded size can differ twentyfold once decoded, so one ratio does not fit both.
func TestSizes_MixedShapes_Long(t *testing.T) {
	const encoded, fills, window = 900, 40_000, 4000
	text, objects := []any{strings.Repeat("x", encoded)}, make([]any, encoded/3)
	for i := range objects {
		objects[i] = map[string]any{}
	}
	for name, large := range map[string]func(n int) bool{
		"even":       func(n int) bool { return n%2 == 0 },
		"odd":        func(n int) bool { return n%2 == 1 },
		"every 16th": func(n int) bool { return n%16 == 5 },
		"rare":       func(n int) bool { return n%500 == 99 },
		"growing":    func(n int) bool { return n >= fills-window },
		"shrinking":  func(n int) bool { return n < fills-2*window },
	} {
		t.Run(name, func(t *testing.T) {
			sizes := NewSizes(unsafe.Sizeof(Row[int, []any]{}))
			values := map[bool]reflect.Value{false: reflect.ValueOf(text), true: reflect.ValueOf(objects)}
			exact := map[bool]int64{false: sizes.Of(values[false], 0, 0, nil), true: sizes.Of(values[true], 0, 0, nil)}
			var got, want int64
			for n := range fills {
				if size := sizes.Of(values[large(n)], 0, encoded, nil); n >= fills-window {
					got, want = got+size, want+exact[large(n)]
				}
			}
			if ratio := float64(got) / float64(want); ratio < 0.9 || ratio > 1.1 {
				t.Errorf("the last %d values are estimated at %.2f times their size", window, ratio)
			}
		})
	}
}

func TestSizes_UniformValuesAreRarelyMeasured(t *testing.T) {
	sizes, value := NewSizes(unsafe.Sizeof(Row[int, sizedRow]{})), reflect.ValueOf(sizedRow{Name: "name", Email: "somebody@example.org"})
	for range 2 * measureRun {
		sizes.Of(value, 0, 100, nil)
	}
	before := sizes.encoded.Load()
	for range 100 * sampleEvery {
		sizes.Of(value, 0, 100, nil)
	}
	if measured := (sizes.encoded.Load() - before) / 100; measured < 90 || measured > 110 {
		t.Errorf("%d of %d values were measured, want about 100", measured, 100*sampleEvery)
	}
}

// Only some elements of a long slice are visited, and they need not be typical.
func TestSizes_UnevenElements(t *testing.T) {
	oneHuge := make([]string, 1000)
	oneHuge[1] = strings.Repeat("x", 1<<20)
	everyOther := make([]*[100]int64, 128)
	for i := 1; i < len(everyOther); i += 2 {
		everyOther[i] = new([100]int64)
	}
	for name, c := range map[string]struct {
		value         reflect.Value
		encoded, heap int
	}{
		"one huge string": {reflect.ValueOf(oneHuge), 1 << 20, 1 << 20},
		"every other":     {reflect.ValueOf(everyOther), 64 * 200, 64 * 896},
	} {
		size := NewSizes(unsafe.Sizeof(Row[int, int]{})).Of(c.value, 0, c.encoded, nil)
		if ratio := float64(size) / float64(c.heap); ratio < 0.8 || ratio > 1.25 {
			t.Errorf("%s: estimated at %.2f times its size", name, ratio)
		}
	}
}
