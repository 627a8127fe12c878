package store

import (
	"time"

	"github.com/go-nearside/nearside/internal/servertime"
)

// Releases up to da6c672 cannot read the compact format. They serve no stale values, but they load each such entry
// again, and their first Set of its key fails. A process therefore writes their formats for a week after one of their
// entries was last seen, which covers a rollout and a rollback. Without any such evidence, it does the same until it
// has created the cache's epoch, read a compact entry of the cache or run for an hour.
//
// Its frames in those formats carry a stamp, which tells them from those of the older releases and passes on the time
// of the evidence. It is in a field that the older releases leave zero, and it looks like a time in 1970 to them: the
// lease expiry of an entry without a lease, or "stale until" of a lease frame.

const (
	keepOlderFormats = 7 * 24 * time.Hour
	awaitEvidence    = time.Hour
	// A stamp is a time in seconds, or noOlderRelease. lua/release.lua writes the latter.
	noOlderRelease = 1
	maxStamp       = 1 << 40
)

// lastWrite records the latest evidence that some kind of release writes entries, on the server's clock, or 0.
type lastWrite struct {
	servertime.Atomic[servertime.Server]
}

func (w *lastWrite) raise(at servertime.Server) {
	for {
		known := w.Load()
		if known >= at || w.CompareAndSwap(known, at) {
			return
		}
	}
}

// within reports whether the write may have been less than d ago.
func (w *lastWrite) within(d time.Duration, clock *servertime.Clock) bool {
	wrote := w.Load()
	if wrote == 0 {
		return false
	}
	now := clock.Reading()
	return !now.Known || now.Earliest < wrote.Add(d)
}

// observeWriter records what a frame in formats 1 to 3 reveals about older releases.
func (r *Redis) observeWriter(f *Frame, now servertime.Reading) {
	at, stamp := f.LoadedAt, f.leaseExpiry
	if f.Kind == KindLease { // it has no timestamp, but is short-lived
		at = max(1, now.Latest)
		stamp = f.Expires
	}
	stamped := stamp > noOlderRelease && stamp < maxStamp
	if stamped {
		at = stamp * 1e6
	}
	if now.Known {
		at = min(at, now.Latest)
	}

	namesFirstRelease := f.short && stamped
	if f.original || namesFirstRelease {
		r.firstRelease.raise(at)
	}

	leasedEntry := f.Kind != KindLease && f.Lease != (Token{}) // its lease takes the place of the stamp
	switch {
	case leasedEntry, stamp == noOlderRelease:
	case stamped:
		r.olderRelease.raise(at)
	case now.Known: // the age of the entry does not show that its release has stopped
		r.olderRelease.raise(now.Latest / 1e6 * 1e6)
	default:
		r.olderRelease.raise(servertime.FromWall(time.Now()))
	}
}

// stamp returns the stamp for a frame. That of a short header refers to the first release.
func (r *Redis) stamp(f *Frame) servertime.Server {
	wrote := &r.olderRelease
	if f.short {
		wrote = &r.firstRelease
	}
	return max(noOlderRelease, wrote.Load()/1e6)
}

// Format is a cache.EntryFormat. Any other value is automatic.
type Format string

const (
	FormatCompact    Format = "compact"
	FormatCompatible Format = "compatible"
)

// writesCompact reports whether a new entry has the compact format. By default, one that may be the only copy does
// not, because an older release that only reads leaves no evidence.
func (s *redisStore) writesCompact(written bool) bool {
	switch r := s.redis; {
	case r.Format == FormatCompact:
		return true
	case r.Format == FormatCompatible, written, s.OnlyCopies:
		return false
	case r.olderRelease.Load() != 0:
		return !r.olderRelease.within(keepOlderFormats, r.Clock)
	default:
		return s.compactInUse.Load() || r.Clock.Now().Sub(0) > awaitEvidence
	}
}
