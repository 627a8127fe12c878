package auditing

import (
	"context"
	"reflect"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
)

// Delegate adapts the audits to the cache of a wrapped function. Its callers make the comparisons, because a call may need
// their context and arguments. The Auditor only confirms the differences that they find.
type Delegate interface {
	// CanReload reports whether the loader can load a key without its caller. If not, VerifyAll skips its entry.
	CanReload(base.Key) bool
	// Unreadable returns a function that accepts the parts of two values which other goroutines may be using.
	Unreadable(cached, loaded *base.Row) func(reflect.Value) bool
	// AwaitInvalidations reports whether Redis has confirmed the invalidations of all writes so far. Only then can an entry
	// that differs be a mismatch.
	AwaitInvalidations(ctx context.Context) bool
}

// The entry may be right after these differences, so it is invalidated, but its audit is inconclusive.
const (
	MismatchOrder  MismatchKind = "order"  // two values differ only in the order of a list
	MismatchFailed MismatchKind = "failed" // the function has returned an error, which may mean that the row is gone
)

// SetDelegate must be called before the first read of the cache. The Auditor then samples no hits.
func (au *Auditor) SetDelegate(d Delegate) {
	au.delegate.Store(&d)
	au.threshold = 0
}

// Delegate returns the Delegate, or nil.
func (au *Auditor) Delegate() Delegate {
	if d := au.delegate.Load(); d != nil {
		return *d
	}
	return nil
}

// Stored returns the entry that a consistent read of a key would return, or nil.
func (au *Auditor) Stored(ctx context.Context, key base.Key) *base.Row {
	address, err := au.Keys.Locate(key)
	if err != nil {
		return nil
	}
	found := au.finder.ProbeUncounted(ctx, []base.Address{address})[0].Answer
	if found.Why != base.WhyHit {
		return nil
	}
	return found.Row
}

// Confirm watches a result of Stored that differs from a later query. Unless it is invalidated within AuditDelay, Confirm does that,
// and calls report in place of logging the mismatch.
func (au *Auditor) Confirm(ctx context.Context, cached *base.Row, kind MismatchKind, fields []string, report func()) {
	if a := au.admit(ctx, cached); a != nil {
		a.found = difference{known: true, kind: kind, fields: fields}
		a.report = report
		au.start(ctx, []*audit{a})
	}
}

// confirm is run for the audit of Confirm.
func (au *Auditor) confirm(d Delegate, audits []*audit) {
	audits = au.outlastDelay(audits)
	if len(audits) == 0 || !d.AwaitInvalidations(context.Background()) {
		return
	}
	for _, a := range au.keepStored(audits) {
		au.report(a, a.found)
	}
}

func (au *Auditor) canReload(row *base.Row) bool {
	d := au.Delegate()
	return d == nil || d.CanReload(au.Keys.Of(row))
}

func (au *Auditor) unreadable(cached, loaded *base.Row) func(reflect.Value) bool {
	if d := au.Delegate(); d != nil {
		return d.Unreadable(cached, loaded)
	}
	return nil
}
