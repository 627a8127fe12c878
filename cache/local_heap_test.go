package cache_test

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

func TestLocalBytes_BoundsTheHeap_Long(t *testing.T) {
	redistest.Slow(t)
	heap := func() float64 {
		runtime.GC()
		runtime.GC()
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return float64(m.HeapAlloc)
	}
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
			const limit = 16 << 20
			w, size := newWorldOn(t, redistest.Start(t)), 0
			i := w.instance(t, func(s *setup) {
				s.policy.LocalBytes, s.policy.CompressAbove, s.local = limit, c.compress, c.compress == 0
				s.policy.LocalEntries = 100_000 // the default
				s.loader = func(_ context.Context, keys []string) (map[string]string, error) {
					if size == 0 {
						return nil, nil
					}
					return map[string]string{keys[0]: strings.Repeat("v", size)}, nil
				}
				if tags := slices.Repeat([]string{"tag"}, c.tags); c.tags > 0 {
					s.hooks.Tags = func(_, _ string) []string { return tags }
				}
			})
			for _, size = range c.sizes {
				mustDo(t, i.InvalidateAll(t.Context()))
				for n := range c.keys {
					i.Get(t.Context(), fmt.Sprintf("%0*d", c.keyBytes, n))
				}
				i.client.Idle(t)
			}
			full := heap()
			mustDo(t, i.Close())
			ratio := (full - heap()) / limit
			if t.Logf("the tier held %.2f times LocalBytes", ratio); ratio > 1.5 || ratio < 0.5 {
				t.Fail()
			}
		})
	}
}
