package engine

import (
	"context"
	"slices"
	"time"
)

// MismatchKind has the values of cache.MismatchKind.
type MismatchKind string

const (
	MismatchChanged  MismatchKind = "changed"
	MismatchInserted MismatchKind = "inserted"
	MismatchDeleted  MismatchKind = "deleted"
	MismatchCodec    MismatchKind = "codec"
)

// Remedy returns the advice for a mismatch.
func (k MismatchKind) Remedy() string {
	switch k {
	case MismatchCodec:
		return LossRemedy
	case MismatchInserted:
		return "invalidate the key after its row is inserted"
	case MismatchDeleted:
		return "invalidate the key after its row is deleted; if the row exists, give the loader its context with Hooks.BackgroundContext"
	}
	return "invalidate the key after each write of these fields, or exclude them with Hooks.Equal"
}

// Mismatch has the fields of cache.Mismatch.
type Mismatch struct {
	Key         string
	Kind        MismatchKind
	Fields      []string
	At          time.Time
	Invalidated bool
}

// maxMismatches is the number of keys whose last mismatch is remembered.
const maxMismatches = 20

// reportMismatch invalidates, records and logs the entry of an audit.
func (e *Engine) reportMismatch(a *audit, d difference) {
	m := Mismatch{Key: a.physical[len(e.keys.Prefix):], Kind: d.kind, Fields: d.fields, At: time.Now()}
	m.Invalidated = !e.policy.AuditReportOnly && d.kind != MismatchCodec // a new entry would lose the same fields
	s := &e.auditor
	s.mu.Lock()
	older := slices.DeleteFunc(s.recent, func(other Mismatch) bool { return other.Key == m.Key })
	s.recent = slices.Insert(older[:min(len(older), maxMismatches-1)], 0, m)
	s.mu.Unlock()
	e.log.Warn("nearside: a cached entry differs from its source; "+m.Kind.Remedy(), "key", m.Key, "kind", string(m.Kind), "fields", m.Fields, "invalidated", m.Invalidated)
	if m.Invalidated {
		e.Invalidate(context.Background(), []string{a.physical}) // a failure is retried
	}
}

// Mismatches returns the recent mismatches, newest first. Their fields must not be modified.
func (e *Engine) Mismatches() []Mismatch {
	e.auditor.mu.Lock()
	defer e.auditor.mu.Unlock()
	return slices.Clone(e.auditor.recent)
}

// AuditFailures returns the number of consecutive audits that could not compare their entry, and the age of the last.
func (e *Engine) AuditFailures() (n int64, age time.Duration) {
	return e.auditor.failures.Load(), time.Duration(e.rt.Clock.Now() - e.auditor.failedAt.Load())
}
