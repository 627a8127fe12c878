package store

import (
	"context"

	"github.com/go-nearside/nearside/internal/transport"
)

// The epoch of an authoritative cache is only a floor, which nothing but InvalidateAll raises. A missing one restarts from
// the highest that is known, or from LowestEpoch, and so invalidates no value.
//
// Older releases restart it from the clock. Such an initial epoch does not count as a floor either, but values are written
// with it, so that those releases accept them.

// LowestEpoch is the epoch of an authoritative cache before its first InvalidateAll.
const LowestEpoch = initialEpochStep

// Floor returns the epoch below which the values of an authoritative cache are invalid, given a stored one.
func Floor(epoch uint64) uint64 {
	if isInitialEpoch(epoch) {
		return min(epoch, LowestEpoch)
	}
	return epoch
}

// recreateFloor stores a missing epoch again, and returns it. It returns 0 if the earlier InvalidateAll calls are unknown
// because Redis has failed.
func (s *redisStore) recreateFloor(ctx context.Context) uint64 {
	if s.redis.Topology.Clustered {
		copied, _, answered := s.readEpochCopies(ctx)
		if answered < epochCopies/2 {
			return 0
		}
		s.Epochs.Observe(copied)
		s.copiedEpoch.Store(0) // the node of the epoch has probably lost its copies too
	}

	epoch, err := s.runEpochScript(ctx, s.redis.Read.Do, epochRead, message{})
	switch {
	case err == nil:
		return epoch
	case transport.Unknown(err):
		return 0
	}
	return max(LowestEpoch, s.Epochs.Seen()) // Redis refuses writes, but still has the values
}
