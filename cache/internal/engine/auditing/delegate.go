package auditing

import (
	"context"
	"math"
	"reflect"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
)

// Delegate adapts the audits to the cache of a wrapped function, whose entries a feed invalidates, and whose user needs other
// advice. It also reports the failures of the loader.
type Delegate interface {
	// CanReload reports whether the loader can load a key without its caller. If not, its entry is neither audited nor verified.
	CanReload(base.Key) bool
	// Admits is called for each hit, and reports whether to audit it.
	Admits() bool
	// AwaitInvalidations reports whether Redis has confirmed the invalidations of all writes so far. Only then can an entry
	// that differs be a mismatch.
	AwaitInvalidations(ctx context.Context) bool
	// Compare is asked about two values that are not equal. It returns the kind of their difference, if it matters, and
	// its fields.
	Compare(cached, loaded *base.Row) (MismatchKind, []string)
	// Unreadable returns a function that accepts the parts of two values which other goroutines may be using.
	Unreadable(cached, loaded *base.Row) func(reflect.Value) bool
	// Report replaces the log message and the finding for a mismatch.
	Report(base.Key, Mismatch)
}

// MismatchOrder means that two values differ only in the order of a list. Either may be right, so the entry is invalidated, but
// its audit is inconclusive.
const MismatchOrder MismatchKind = "order"

// SetDelegate must be called before the first read of the cache. The Delegate then applies Policy.AuditRate.
func (au *Auditor) SetDelegate(d Delegate) {
	au.delegate.Store(&d)
	if au.threshold != 0 {
		au.threshold = math.MaxUint64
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

// Delegate returns the Delegate, or nil.
func (au *Auditor) Delegate() Delegate {
	if d := au.delegate.Load(); d != nil {
		return *d
	}
	return nil
}

// refine lets a Delegate decide about the result of compare. A difference confirms only one of its own kind, because a single
// failure of the database counts as a missing row.
func refine(delegate Delegate, a *audit, d difference) difference {
	switch d.kind {
	case MismatchCodec: // such results are not cached
		return noDifference
	case MismatchChanged:
		d.kind, d.fields = delegate.Compare(a.cached, a.loaded.row)
	}
	if d.kind == MismatchOrder && !a.loaded.background { // in shadow mode, each read of a shuffled list would need a confirmation
		return noDifference
	}
	if confirms := a.kind == "" || a.kind == d.kind; !confirms {
		return difference{}
	}
	return d
}
