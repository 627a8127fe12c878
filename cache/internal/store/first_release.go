package store

import (
	"encoding/binary"
	"sync/atomic"
	"time"

	"github.com/go-nearside/nearside/internal/servertime"
)

// The first release reads only format 1, the short header, and reloads any other entry. During a rollout,
// a process that sees one of its entries therefore writes short headers too. Companion entries are
// exempt, because that release never reads them. The formats are listed in docs/reference.md.
//
// Later releases read both headers, except the one that introduced format 2.

// keepShort is how long short headers are written after a format 1 entry was seen.
const keepShort = time.Hour

// firstRelease tracks whether format 1 writers are running.
type firstRelease struct {
	wrote atomic.Int64 // when it last did, on the server's clock; 0: never, as far as is known
}

// saw records a format 1 entry.
func (r *firstRelease) saw(f *Frame, now servertime.Reading) {
	at := f.LoadedAt
	if f.Kind == KindLease { // it does not say when it was taken, and does not live for long
		at = max(1, now.Latest)
	}
	for known := r.wrote.Load(); at > known && !r.wrote.CompareAndSwap(known, at); known = r.wrote.Load() {
	}
}

// reads reports whether new entries must be readable as format 1.
func (r *firstRelease) reads(clock *servertime.Clock) bool {
	wrote := r.wrote.Load()
	if wrote == 0 {
		return false
	}
	now := clock.Reading()
	return !now.Known || now.Earliest-wrote < keepShort.Microseconds()
}

// parseShort reads what a short header has in other places.
func (f *Frame) parseShort(raw string) {
	u64 := func(at int) uint64 { return binary.BigEndian.Uint64([]byte(raw[at : at+8])) }
	f.short, f.Version, f.Beside = true, f.Beside, 0
	if f.first = f.Fill == 0 && f.Version == 0 && f.Epoch == 0; !f.first {
		return
	}
	f.shape = shape{}
	if f.Fill = u64(offFirstFill); f.Kind == KindLease {
		f.Fill = f.Lease.FillID()
	}
}

// offFirstFill is the offset of the fill id in format 1.
const offFirstFill = 40

// clocksApart is how far the clock that timed an epoch may be from that of an entry, in microseconds.
func (r *Tier) clocksApart() int64 {
	if r.link.Clocks {
		return nodesApart.Microseconds()
	}
	return 0
}

// MayReviveEntries reports whether an epoch that replaces a lost one may make invalidated format 1 entries valid
// again. The remedy is an InvalidateAll, which would destroy the values set since the loss. A cache that holds only
// copies therefore needs evidence that such entries exist.
func (r *Tier) MayReviveEntries(epoch uint64) bool {
	return KnowsNoEarlier(epoch) && (!r.OnlyCopies || r.link.first.wrote.Load() != 0)
}

// KnowsNoEarlier reports whether an epoch was begun by a process that knew of none before it.
func KnowsNoEarlier(epoch uint64) bool { return epoch%firstEpochs == 0 }

const (
	// firstEpochs divides the epoch that a name begins with, and none that an InvalidateAll has begun: see
	// epoch.lua. Format 1 entries are invalid from the first InvalidateAll on. Epochs are microseconds, so
	// a larger number could give the same one twice where an epoch is lost at once. The format 2 release does
	// not mind the number: one in 256 of its InvalidateAlls leaves earlier format 1 entries, and nobody
	// has read since.
	firstEpochs = 256

	// nodesApart is how far the clocks of two nodes of a cluster may go apart.
	nodesApart = time.Minute
)
