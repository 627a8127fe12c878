package store

import (
	"time"

	"github.com/go-nearside/nearside/cache/internal/frame"
	"github.com/go-nearside/nearside/internal/servertime"
)

// Releases up to v0.4.0 cannot read the compact format. They serve no stale values, but they load each such entry
// again, and their first Set of its key fails. A process therefore writes their formats for a week after one of their
// entries was last seen, which covers a rollout and a rollback. Without any such evidence, it does the same until it
// has created the cache's epoch, read a compact entry of the cache or run for an hour.
//
// Its frames in those formats carry a frame.Signature, which passes on the time of the evidence.

const (
	keepOlderFormats = 7 * 24 * time.Hour
	awaitEvidence    = time.Hour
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
func (r *Redis) observeWriter(f *frame.Frame, now servertime.Reading) {
	at, signature := f.LoadedAt, f.Signature()
	passedOn := signature.Seen() != 0
	switch {
	case passedOn:
		at = signature.Seen()
	case f.Kind == frame.KindLease: // it has no time, but is short-lived
		at = max(1, now.Latest)
	}
	if now.Known {
		at = min(at, now.Latest)
	}

	namesFirstRelease := f.Short && passedOn
	if f.Original || namesFirstRelease {
		r.firstRelease.raise(at)
	}

	leasedEntry := f.Kind != frame.KindLease && f.Lease != (frame.Token{}) // its lease takes the place of the signature
	switch {
	case leasedEntry, signature == frame.NoOlderRelease:
	case passedOn:
		r.olderRelease.raise(at)
	case now.Known: // the age of the entry does not show that its release has stopped
		r.olderRelease.raise(now.Latest / 1e6 * 1e6)
	default:
		r.olderRelease.raise(servertime.FromWall(time.Now()))
	}
}

// sign sets the signature of a frame. That of a short header refers to the first release.
func (r *Redis) sign(f *frame.Frame) {
	wrote := &r.olderRelease
	if f.Short {
		wrote = &r.firstRelease
	}
	f.Sign(frame.SignatureOf(wrote.Load()))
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
		return s.compactInUse.Load() || s.epochKeeper.cacheIsNew.Load() || r.Clock.Now().Sub(0) > awaitEvidence
	}
}
