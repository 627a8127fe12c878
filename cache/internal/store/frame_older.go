package store

import (
	"sync/atomic"
	"time"

	"github.com/go-nearside/nearside/internal/servertime"
)

// Releases up to da6c672 cannot read the compact format. They stay correct, but load each such entry again. A process
// therefore writes their formats for a week after one of them last wrote, which covers a rollout and a rollback.
//
// Such frames carry a stamp, which tells them from those of the older releases and passes on the time of that last
// write. It is in a field that the older releases leave zero, and it looks like a time in 1970 to them: the lease
// expiry of an entry without a lease, or "stale until" of a lease frame.

const (
	keepOlderFormats = 7 * 24 * time.Hour
	// A stamp is a time in seconds, or noOlderRelease. lua/release.lua writes the latter.
	noOlderRelease = 1
	maxStamp       = 1 << 40
)

// lastWrite records when some kind of release last wrote, on the server's clock, or 0.
type lastWrite struct{ atomic.Int64 }

func (w *lastWrite) raise(at int64) {
	for known := w.Load(); at > known && !w.CompareAndSwap(known, at); known = w.Load() {
	}
}

// within reports whether the write may have been less than d ago.
func (w *lastWrite) within(d time.Duration, clock *servertime.Clock) bool {
	wrote := w.Load()
	if wrote == 0 {
		return false
	}
	now := clock.Reading()
	return !now.Known || now.Earliest-wrote < d.Microseconds()
}

// observeWriter records what a frame in formats 1 to 3 reveals about older releases.
func (r *Redis) observeWriter(f *Frame, now servertime.Reading) {
	at, stamp := f.LoadedAt, f.leaseExpiry
	if f.Kind == KindLease { // it has no timestamp, but is short-lived
		at, stamp = max(1, now.Latest), f.Expires
	}
	stamped := stamp > noOlderRelease && stamp < maxStamp
	if stamped {
		at = stamp * 1e6
	}
	if now.Known {
		at = min(at, now.Latest)
	}
	if f.original || f.short && stamped {
		r.firstRelease.raise(at)
	}
	if leased := f.Kind != KindLease && f.Lease != (Token{}); !leased && stamp != noOlderRelease { // a lease takes the place of the stamp
		r.olderRelease.raise(at)
	}
}

// stamp returns the stamp for a frame. That of a short header refers to the first release.
func (r *Redis) stamp(f *Frame) int64 {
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

// writesCompact reports whether a new entry has the compact format. By default, a written value does not: it may be
// the only copy, and a process that only writes does not notice older releases.
func (r *Redis) writesCompact(written bool) bool {
	return r.Format == FormatCompact || r.Format != FormatCompatible && !written && !r.olderRelease.within(keepOlderFormats, r.Clock)
}
