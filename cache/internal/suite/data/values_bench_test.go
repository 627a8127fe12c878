package data

import (
	"slices"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
)

// product is the row of the workload benchmarks.
type product struct {
	ID                     int64
	SKU, Name, Description string
	PriceCents             int64
	Stock                  int
	Active                 bool
	Labels                 []string
	UpdatedAt              time.Time
}

func BenchmarkCopies(b *testing.B) {
	row := product{ID: 1, Name: "Walnut desk organiser", Labels: []string{"office", "wood"}, UpdatedAt: time.Now()}
	benchmarkHit(b, "row", row)
	benchmarkHit(b, "100 rows", slices.Repeat([]*product{&row}, 100)) // JSON makes each a row of its own
	benchmarkHit(b, "JSON object", map[string]any{"name": "a", "size": 1.0, "tags": []any{"a", "b"}, "owner": map[string]any{"id": 7.0}})
	benchmarkHit(b, "100 KB", make([]byte, 100_000))
}

func benchmarkHit[V any](b *testing.B, name string, value V) {
	load, _ := counting(value)
	for mode, clone := range map[string]func(V) V{"copied": nil, "shared": cache.Share[V]} {
		b.Run(name+"/"+mode, func(b *testing.B) {
			c := NewCache(b, OpenPeer(b, NewNamespace(b)), load, anHour, cache.Hooks[string, V]{Clone: clone})
			ctx := b.Context()
			b.ReportAllocs()
			for b.Loop() {
				if _, err := c.Get(ctx, "k"); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
