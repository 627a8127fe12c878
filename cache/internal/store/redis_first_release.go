package store

import (
	"time"
)

// The first release reads only format 1, the short header, and reloads any other entry. During a rollout,
// a process that sees one of its entries therefore writes short headers too. Companion entries are
// exempt, because that release never reads them. The formats are listed in docs/reference.md.
//
// Later releases read both headers, except the one that introduced format 2.

// keepShort is how long short headers are written after a format 1 entry was seen.
const keepShort = time.Hour

// maxClockSkew returns how far the clock that timed an epoch may be from that of an entry.
func (s *redisStore) maxClockSkew() time.Duration {
	if s.redis.Topology.Clustered {
		return time.Minute
	}
	return 0
}

// mayReviveEntries reports whether an epoch that replaces a lost one may make invalidated format 1 entries valid
// again. The remedy is an InvalidateAll, which would destroy the values set since the loss. A cache that holds only
// copies therefore needs evidence that such entries exist, and an authoritative one never uses it.
func (e *epochKeeper) mayReviveEntries(epoch uint64) bool {
	suspected := !e.onlyCopies || e.redis.firstRelease.Load() != 0
	return isInitialEpoch(epoch) && suspected && !e.authoritative
}

// isInitialEpoch reports whether an epoch was created by a process that knew of no earlier one.
func isInitialEpoch(epoch uint64) bool { return epoch%initialEpochStep == 0 }

// initialEpochStep divides a cache's first epoch, and no epoch from an InvalidateAll; see lua/epoch.lua. Format 1
// entries have no epoch, and are compared by time from the first InvalidateAll on. Epochs are microseconds, so a
// larger step could repeat an epoch that is lost immediately. The format 2 release ignores the step, so one in 256 of
// its InvalidateAll calls spares the format 1 entries that have not been read since.
const initialEpochStep = 256
