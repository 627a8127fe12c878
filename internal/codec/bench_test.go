package codec

import (
	"testing"
	"time"
)

// BenchmarkDecodeJSON decodes the row that the workload benchmarks use.
func BenchmarkDecodeJSON(b *testing.B) {
	type product struct {
		ID                     int64
		SKU, Name, Description string
		PriceCents             int64
		Stock                  int
		Active                 bool
		Labels                 []string
		UpdatedAt              time.Time
	}
	codec := Default[product]()
	data, err := codec.Append(nil, product{
		12345, "SKU-12345", "Walnut desk organiser 12345", "Five compartments, oiled by hand, with felt feet and a slot for a charging cable.",
		4344, 45, true, []string{"office", "wood"}, time.Unix(1_790_012_345, 0).UTC(),
	})
	if err != nil {
		b.Fatal(err)
	}
	for b.Loop() {
		if _, err := codec.Decode(data); err != nil {
			b.Fatal(err)
		}
	}
}
