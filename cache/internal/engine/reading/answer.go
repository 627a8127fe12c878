package reading

import (
	"context"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/loading"
	"github.com/go-nearside/nearside/cache/internal/engine/tracking"
	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/cache/internal/lookups"
	"github.com/go-nearside/nearside/internal/servertime"
)

// Answer is the result of reading one key.
type Answer struct {
	Row    *base.Row // only its key and value may be read; nil or without a value if Err is set
	Err    error     // including ErrNotFound
	Tier   base.Tier
	Why    base.Why
	Stale  bool
	Loaded servertime.Client // when the load of the value began; 0 if unknown
	Origin uint64            // see local.Entry.Origin; 0 if the answer is not stored
	Tags   local.Tags        // including the dependencies; may be nil
	// LagLimit, unless it is 0, is when the answer expires because it may predate an invalidation; see local.Entry.Lagging.
	LagLimit servertime.Client

	// These fields describe a load.
	Source    *base.Row          // the row from before the codec; nil unless the load has found one
	Exclusive bool               // its value cannot be copied, so only one caller may have it
	Reads     *tracking.Recorder // nil unless dependencies are tracked
	filled    <-chan struct{}    // closed once its fills have ended
	unencoded bool               // see Purpose.skipsCodec

	// These fields decide which other callers may use it; see sharing.go.
	lookups     lookups.Set       // see local.Entry.Lookups
	shareUntil  servertime.Client // for callers that arrive after it; of a stale value, when that may no longer be served
	tagSequence uint64            // it reflects the tag invalidations up to this one
	ticket      uint64            // see tracking.Verifier.NextTicket
	handedOff   bool              // see store.Lookup.HandedOff
	suspect     bool              // it may be due to the missing context of an enclosing refresh; see empty_refresh.go

	// These fields are for a load that depends on it; see tracking.Read.
	stamp       local.Stamp
	localExpiry servertime.Client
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
		lookups:     row.Lookups,
		stamp:       row.Stamp,
		localExpiry: row.Expires,
	}
	if row.Lagging {
		a.LagLimit = row.Expires
	}
	return a
}

// loadedAnswer returns the answer for the result of a load.
func loadedAnswer(result loading.Result, why base.Why, began servertime.Client) Answer {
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

// Uncached reports whether an answer comes from the loader because its cache is not on, or not for its caller.
func (a *Answer) Uncached() bool {
	return a.Why == base.WhyShadow || a.Why == base.WhyOff || a.Why == base.WhyPrivate
}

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
