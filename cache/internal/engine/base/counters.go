package base

import (
	"sync/atomic"

	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/servertime"
)

// Counters are the counters behind cache.Stats and the metrics. Those without a comment are documented in Stats. The
// local tier and the queue of pending invalidations keep their own.
type Counters struct {
	store.Counters

	// Reads.
	RedisHits, Misses, Joined        atomic.Uint64
	LeaseWaits, LeaseTimeouts        atomic.Uint64
	Degraded, Unavailable, Refreshes atomic.Uint64
	Stale                            [len(StaleReasons)]atomic.Uint64

	// Loads.
	LoaderCalls, Loads, LoadErrors, ForeignRows atomic.Uint64
	Awaited                                     atomic.Uint64 // keys that were loaded because they were not cached
	Loaded                                      atomic.Uint64 // keys that the loader answered, including "not found"

	// Entries that were not stored or not served.
	DecodeErrors, EncodeErrors, TooLarge atomic.Uint64
	Outdated, Untrackable                atomic.Uint64
	UnreadableAt                         servertime.Atomic[servertime.Client] // when an authoritative cache last found a value of ErrUnreadable, or 0

	// Invalidations.
	Invalidated, InvalidatedAll, Received atomic.Uint64

	// Audits.
	AuditLoads atomic.Uint64
	Audits     AuditCounters
}

// AuditCounters count each sampled hit once.
type AuditCounters struct {
	Matches, Mismatches, Inconclusive, Skipped atomic.Uint64
}
