package auditing

import (
	"context"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
)

// Delegate adapts the audits to the cache of a wrapped function, whose entries a feed invalidates, and whose user needs other
// advice. It also reports the failures of the loader.
type Delegate interface {
	// Admits reports whether a sampled hit may be audited now.
	Admits() bool
	// AwaitInvalidations reports whether Redis has confirmed the invalidations of all writes so far. Only then can an entry
	// that differs be a mismatch.
	AwaitInvalidations(ctx context.Context) bool
	// Differences is asked about two values that are not equal. It returns the fields that matter, if any.
	Differences(cached, loaded *base.Row) []string
	// Report replaces the log message and the finding for a mismatch.
	Report(Mismatch)
}

// SetDelegate must be called before the first read of the cache.
func (au *Auditor) SetDelegate(d Delegate) { au.delegate.Store(&d) }

// Delegate returns the Delegate, or nil.
func (au *Auditor) Delegate() Delegate {
	if d := au.delegate.Load(); d != nil {
		return *d
	}
	return nil
}

// refine lets a Delegate decide about the result of compare.
func refine(delegate Delegate, a *audit, d difference) difference {
	switch d.kind {
	case MismatchCodec: // such results are not cached
		return noDifference
	case MismatchChanged:
		fields := delegate.Differences(a.cached, a.loaded.row)
		return changedIf(len(fields) > 0, fields)
	}
	return d
}
