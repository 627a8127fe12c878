package reading

import (
	"context"
	"errors"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/loading"
	"github.com/go-nearside/nearside/cache/internal/engine/tracking"
	"github.com/go-nearside/nearside/cache/internal/mode"
)

// A loader that reads this cache inherits the lag limits of its answers, and may record them as dependencies. The
// functions in this file do nothing unless their caller is a loader or an Update.

// ObserveAll is Observe for the results of a read.
func (r *Reader) ObserveAll(ctx context.Context, ops []*Op) {
	tracked := mode.Of(ctx).Tracked
	for _, op := range ops {
		if tracked || op.Result.LagLimit != 0 {
			r.Observe(ctx, op.Key, op.Result)
		}
	}
}

// ObserveHit is Observe for a local entry.
func (r *Reader) ObserveHit(ctx context.Context, row *base.Row) {
	a := LocalAnswer(row)
	r.Observe(ctx, r.Keys.Of(row), &a)
}

// Observe tells the loader that it has read a key.
func (r *Reader) Observe(ctx context.Context, key base.Key, a *Answer) { r.observe(ctx, key, a, false) }

// ObserveByOrigin is like Observe, but any invalidation of the key counts as a change, even if the value stays equal.
func (r *Reader) ObserveByOrigin(ctx context.Context, key base.Key, a *Answer) {
	r.observe(ctx, key, a, true)
}

func (r *Reader) observe(ctx context.Context, key base.Key, a *Answer, byOrigin bool) {
	if a.LagLimit != 0 {
		loading.Enclosing(ctx).InheritLagLimit(a.LagLimit)
	}
	recorder := loading.RecorderOf(ctx)
	if recorder == nil {
		return
	}

	failed := a.Err != nil && a.Err != base.ErrNotFound && !a.noEntry
	recorder.Record(tracking.Read{
		Inner:       r.tiers,
		Key:         key,
		Row:         a.Row,
		NoEntry:     a.noEntry,
		ByOrigin:    byOrigin,
		Origin:      a.Origin,
		Stamp:       a.stamp,
		LocalExpiry: a.localExpiry,
		Filled:      a.filled,
		Unreliable:  failed || a.Stale || a.Uncached() || a.unencoded,
		Bypassed:    mode.Of(ctx).Bypasses(),
		Cyclic:      a.metCycle(),
	})
}

// ObserveLookupFailure is Observe for an index lookup that has returned no row.
func (r *Reader) ObserveLookupFailure(ctx context.Context, a *Answer) {
	if recorder := loading.RecorderOf(ctx); recorder != nil {
		recorder.RecordFailedLookup(r.Name, a.Missing(), a.metCycle())
	}
}

func (a *Answer) metCycle() bool { return errors.Is(a.Err, base.ErrNested) || a.Reads.InCycle() }
