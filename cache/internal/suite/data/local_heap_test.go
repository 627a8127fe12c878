package data

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

func TestLocalBytes_BoundsTheHeap_Long(t *testing.T) {
	redistest.Slow(t)
	for name, c := range map[string]struct {
		keys, keyBytes, tags int
		sizes                []int // of the values in each round; 0 for a missing row
		compress             int64
	}{
		"growing":           {keys: 3000, sizes: []int{1 << 10, 50 << 10}},
		"compressed":        {keys: 3000, sizes: []int{100, 50 << 10}, compress: 1024},
		"tiny":              {keys: 80_000, sizes: []int{1}},
		"tags":              {keys: 5000, tags: 1000, sizes: []int{1}},
		"long missing keys": {keys: 30_000, keyBytes: cache.MaxKeyBytes, sizes: []int{0}},
	} {
		t.Run(name, func(t *testing.T) {
			w, size := NewWorldOn(t, redistest.Start(t)), 0
			i := w.Instance(t, func(s *Setup) {
				s.Policy.LocalBytes, s.Policy.CompressAbove, s.Local = heapLimit, c.compress, c.compress == 0
				s.Policy.LocalEntries = 100_000 // the default
				s.Loader = func(_ context.Context, keys []string) (map[string]string, error) {
					if size == 0 {
						return nil, nil
					}
					return map[string]string{keys[0]: strings.Repeat("v", size)}, nil
				}
				if tags := slices.Repeat([]string{"tag"}, c.tags); c.tags > 0 {
					s.Hooks.Tags = func(_, _ string) []string { return tags }
				}
			})
			for _, size = range c.sizes {
				MustDo(t, i.InvalidateAll(t.Context()))
				for n := range c.keys {
					i.Get(t.Context(), fmt.Sprintf("%0*d", c.keyBytes, n))
				}
				AwaitIdle(t, i.Client)
			}
			full := liveHeap()
			MustDo(t, i.Close())
			checkHeap(t, full-liveHeap())
		})
	}
}

// The JSON decoder allocates the strings of a value in shared blocks, whose unused part the size
// estimate cannot see.
func TestLocalBytes_BoundsTheHeapOfDecodedStructs_Long(t *testing.T) {
	redistest.Slow(t)
	type row struct {
		Name   string
		Labels []string
	}
	long := slices.Repeat([]string{strings.Repeat("x", 60)}, 8)
	for name, labels := range map[string]func(id int) []string{
		"uniform":        func(int) []string { return long },
		"tiny":           func(int) []string { return []string{"a"} },
		"alternating":    func(id int) []string { return long[:id%2*len(long)] },
		"awkward length": func(int) []string { return slices.Repeat([]string{strings.Repeat("x", 86)}, 5) },
	} {
		t.Run(name, func(t *testing.T) {
			client := Open(t, redistest.Start(t).Client(t), cache.Config{ReadBudget: Patience, WriteBudget: Patience})
			rows := MustNew(t, client, "row", func(_ context.Context, ids []int) (map[int]row, error) {
				found := make(map[int]row, len(ids))
				for _, id := range ids {
					found[id] = row{"n", labels(id)}
				}
				return found, nil
			}, cache.Policy{TTL: time.Hour, LocalTTL: time.Hour, LocalBytes: heapLimit, LocalEntries: 100_000})
			ids := make([]int, 500)
			for first := 0; first < 60_000; first += len(ids) {
				for i := range ids {
					ids[i] = first + i
				}
				_, err := rows.GetMany(t.Context(), ids)
				MustDo(t, err)
			}
			AwaitIdle(t, client)
			full := liveHeap()
			MustDo(t, rows.Close())
			checkHeap(t, full-liveHeap())
		})
	}
}

// A service may have a cache per tenant.
func TestLocalTier_CacheWithOneEntryIsSmall(t *testing.T) {
	const caches, limit = 50, 200_000
	for name, policy := range map[string]cache.Policy{
		"default":    {TTL: time.Hour},
		"compressed": {TTL: time.Hour, CompressAbove: 100, LocalBytes: 256 << 10},
		"resilient":  cache.Resilient(time.Hour),
	} {
		t.Run(name, func(t *testing.T) {
			w := NewWorld(t)
			w.Put("k", strings.Repeat("v", 1000))
			client := w.Instance(t).Client
			before := liveHeap()
			for n := range caches {
				rows := MustNew(t, client, fmt.Sprint("tenant", n), w.Load, policy)
				for range 2 { // a load and a Redis hit
					DropLocal(client)
					_, err := rows.Get(t.Context(), "k")
					MustDo(t, err)
					AwaitIdle(t, client)
				}
			}
			each := (liveHeap() - before) / caches
			if t.Logf("%.0f bytes per cache", each); each > limit {
				t.Fail()
			}
		})
	}
}

const heapLimit = 16 << 20

func liveHeap() float64 {
	runtime.GC()
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return float64(m.HeapAlloc)
}

func checkHeap(t *testing.T, held float64) {
	t.Helper()
	ratio := held / heapLimit
	if t.Logf("the tier held %.2f times LocalBytes", ratio); ratio > 1.5 || ratio < 0.5 {
		t.Fail()
	}
}
