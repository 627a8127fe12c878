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
