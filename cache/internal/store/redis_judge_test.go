package store

import (
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache/internal/frame"
	"github.com/go-nearside/nearside/internal/servertime"
	"github.com/go-nearside/nearside/internal/transport"
)

// An entry of v0.1.0 has only its load time. In a cluster, that is from another clock than the epoch.
func TestPredates_AllowsForClockSkewOnlyInACluster(t *testing.T) {
	const epoch = 1_000_000*initialEpochStep + 1 // of an InvalidateAll
	for _, test := range []struct {
		clustered   bool
		loadedAfter time.Duration
		invalid     bool
	}{
		{false, -time.Microsecond, true},
		{false, 0, false},
		{true, time.Minute - time.Microsecond, true},
		{true, time.Minute, false},
	} {
		s := &redisStore{redis: &Redis{Topology: &transport.Topology{Clustered: test.clustered}}}
		f := &frame.Frame{Kind: frame.KindValue, LoadedAt: epoch + servertime.Server(test.loadedAfter.Microseconds()), Original: true}
		if got := s.predates(f, epoch); got != test.invalid {
			t.Errorf("%+v: got %t", test, got)
		}
	}
}

func TestPredates_SparesTheOriginalEntriesOfANewCache(t *testing.T) {
	s := &redisStore{redis: &Redis{Topology: new(transport.Topology)}}
	equal(t, "a value before the first epoch", s.predates(&frame.Frame{Kind: frame.KindValue, Original: true}, initialEpochStep), false)
}
