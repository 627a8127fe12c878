package store

import (
	"testing"
	"time"

	"github.com/go-nearside/nearside/internal/servertime"
	"github.com/go-nearside/nearside/internal/transport"
)

// An entry of the first release has only its load time. In a cluster, that is from another clock than the epoch.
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
		f := &Frame{Kind: KindValue, LoadedAt: epoch + servertime.Server(test.loadedAfter.Microseconds()), original: true}
		if got := s.predates(f, epoch); got != test.invalid {
			t.Errorf("%+v: got %t", test, got)
		}
	}
}

func TestParseShort_RecognizesTheFirstRelease(t *testing.T) {
	parse := func(f Frame) Frame {
		f.short = true
		parsed, err := ParseFrame(f.text())
		equal(t, "the error", err, nil)
		return parsed
	}
	var withID shape // that release has the fill id in the place of the second half
	withID[len(withID)-1] = 7

	value, lease := parse(Frame{Kind: KindValue, shape: withID}), parse(Frame{Kind: KindLease, shape: withID, Lease: Token{15: 9}})
	equal(t, "both are original", value.original && lease.original, true)
	equal(t, "their ids", [2]uint64{value.Fill, lease.Fill}, [2]uint64{7, 9})
	equal(t, "the shape", value.shape, shape{})
	for _, later := range []Frame{{Fill: 1}, {Version: 1}, {Epoch: 1}} {
		later.Kind = KindValue
		equal(t, "a later short header is original", parse(later).original, false)
	}
}

func TestPredates_SparesFirstReleaseLeasesAndTheEntriesOfANewCache(t *testing.T) {
	s := &redisStore{redis: &Redis{Topology: new(transport.Topology)}}
	equal(t, "a lease", s.predates(&Frame{Kind: KindLease, original: true}, initialEpochStep+1), false)
	equal(t, "a value before the first epoch", s.predates(&Frame{Kind: KindValue, original: true}, initialEpochStep), false)
}
