package transport_test

import (
	"slices"
	"testing"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/transport"
)

// Misses are answered quickly on any link. If they raised the limit, the next batch of hits would time out.
func TestPace_IgnoresTheExpectedSizeOfMisses(t *testing.T) {
	server := redistest.Shared(t)
	c := transport.New(server.Client(t), ample)
	defer c.Close(ample)
	before, keys := c.BatchBytes(), slices.Repeat([]string{server.Prefix(t)}, 17)
	if err := c.GetMany(background, keys, 60_000, make([]transport.Read, len(keys))); err != nil || c.BatchBytes() != before {
		t.Errorf("the limit went from %d to %d bytes: %v", before, c.BatchBytes(), err)
	}
}

// Batches stay below the limit, so it must grow from transfers that are smaller than its minimum.
func TestPace_RecoversFromItsMinimum(t *testing.T) {
	for _, size := range []int{1000, 20_000, 60_000} {
		server := redistest.Shared(t)
		rdb, key := server.Client(t), server.Prefix(t)
		if err := rdb.Set(background, key, make([]byte, size), 0).Err(); err != nil {
			t.Fatal(err)
		}
		c := transport.New(rdb, ample)
		defer c.Close(ample)
		var sizer transport.Sizer
		sizer.Observe(size)
		c.ShrinkBatches()
		least, keys := c.BatchBytes(), slices.Repeat([]string{key}, 300)
		if _, err := transport.ReadAll(background, c, keys, &sizer, func(int, *transport.Read) {}, func() {}); err != nil || c.BatchBytes() < 4*least {
			t.Errorf("values of %d bytes: the limit went from %d to %d bytes: %v", size, least, c.BatchBytes(), err)
		}
	}
}
