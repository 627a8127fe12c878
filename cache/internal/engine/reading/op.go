package reading

import (
	"context"
	"slices"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/loading"
	"github.com/go-nearside/nearside/cache/internal/engine/tracking"
	"github.com/go-nearside/nearside/cache/internal/local"
)

// Plan describes a read. The context adds the modes Consistent and Bypass.
type Plan struct {
	Kind Kind
	// Loader is nil for a read of cached values only.
	Loader loading.Loader
	// Batch is set for GetMany. Its parts share one Plan.
	Batch bool
	// Origin, unless it is 0, accepts only an entry with this origin, and gives it to a loaded entry.
	Origin uint64
	// LoadedAfter is set for the uncached kinds. They accept only a load that began at this time or later.
	LoadedAfter int64

	filling []<-chan struct{} // the fills of the previous part
}

// noteFill records a fill that the current part of a batch has started.
func (p *Plan) noteFill(filled <-chan struct{}) {
	if p.Batch && filled != nil && !slices.Contains(p.filling, filled) {
		p.filling = append(p.filling, filled)
	}
}

// awaitPreviousPart waits until the previous part of a batch is stored, so that at most two are in memory.
func (p *Plan) awaitPreviousPart(ctx context.Context) {
	for _, filled := range p.filling {
		awaitFill(ctx, filled)
	}
	p.filling = nil
}

// Op is one key of a read.
type Op struct {
	// Address needs only its Key; Read computes the rest unless it is set.
	base.Address
	// Result is set by Read. It is shared and valid until Release.
	Result *Answer

	need    freshness
	awaited *flight // own, a later flight of this op, or another caller's
	joined  *group  // the other caller's group in which it counts as a waiter
	pinned  bool    // Key is referenced from elsewhere than own

	// These save allocations in the first round.
	own   flight
	group group
}

// Again returns an Op for another read of the same key.
func (op *Op) Again() *Op {
	op.pinned = true
	return &Op{Address: op.Address}
}

func failOps(ops []*Op, err error) {
	failure := &Answer{Err: err}
	for _, op := range ops {
		op.Result = failure
	}
}

// Answer is the result of reading one key.
type Answer struct {
	Row    *base.Row // only its key and value may be read; nil or without a value if Err is set
	Err    error     // including ErrNotFound
	Tier   base.Tier
	Why    base.Why
	Stale  bool
	Loaded int64      // when the load of the value began; 0 if unknown
	Origin uint64     // see local.Entry.Origin; 0 if the answer is not stored
	Tags   local.Tags // including the dependencies; may be nil
	// LagLimit, unless it is 0, is when the answer expires because it may come from a lagging replica.
	LagLimit int64

	// These fields describe a load.
	Source    *base.Row          // the row from before the codec; nil unless the load has found one
	Lost      []string           // the paths at which Row differs from Source
	Reads     *tracking.Recorder // nil unless dependencies are tracked
	filled    <-chan struct{}    // closed once its fills have ended
	unencoded bool               // see Kind.skipsCodec

	// These fields decide which other callers may use it; see sharing.go.
	shareUntil  int64  // for callers that arrive after it; of a stale value, when that may no longer be served
	tagSequence uint64 // it reflects the tag invalidations up to this one
	ticket      uint64 // see tracking.Verifier.NextTicket
	handedOff   bool   // see store.Lookup.HandedOff
	doubtful    bool   // it may be due to the missing context of an enclosing refresh; see doubts.go

	// These fields are for a load that depends on it; see tracking.Read.
	stamp       local.Stamp
	localExpiry int64
	noEntry     bool
}

// LocalAnswer returns the answer for a stored local entry.
func LocalAnswer(row *base.Row) Answer {
	a := Answer{
		Row:         row,
		Err:         base.Absence(row),
		Tier:        base.TierLocal,
		Why:         base.StaleReasons[row.StaleReason],
		Stale:       row.StaleReason > 0,
		Loaded:      row.Loaded,
		Origin:      row.Origin,
		Tags:        row.Tags,
		stamp:       row.Stamp,
		localExpiry: row.Expires,
	}
	if row.Lagging {
		a.LagLimit = row.Expires
	}
	return a
}

// loadedAnswer returns the answer for the result of a load.
func loadedAnswer(result loading.Result, why base.Why, began int64) Answer {
	return Answer{
		Row:    result.Row,
		Err:    result.Err,
		Tier:   base.TierLoader,
		Why:    why,
		Loaded: began,
		Source: result.Row,
		Reads:  result.Reads,
	}
}

// notCached is the answer of a read without a loader that has found nothing.
var notCached = &Answer{Err: base.ErrNotCached}

// DescribesRow reports whether the answer is a value or an absence, as opposed to a failure.
func (a *Answer) DescribesRow() bool { return base.DescribesRow(a.Err) }

// Missing reports whether the row is, or may be, absent. Err may have been wrapped.
func (a *Answer) Missing() bool {
	return a.Err == base.ErrNotFound || base.WrapsPossiblyAbsent(a.Err)
}

// Uncached reports whether an answer comes from the loader because its cache is not on.
func (a *Answer) Uncached() bool { return a.Why == base.WhyShadow || a.Why == base.WhyOff }

// AwaitFill waits until the load that produced an answer has stored it.
func (a *Answer) AwaitFill(ctx context.Context) { awaitFill(ctx, a.filled) }

func awaitFill(ctx context.Context, filled <-chan struct{}) {
	if filled == nil {
		return
	}
	select {
	case <-filled:
	case <-ctx.Done():
	}
}
