package engine

import (
	"context"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/go-nearside/nearside/cache/internal/mode"
	"github.com/go-nearside/nearside/cache/internal/store"
)

// auditPolls is how often a differing entry is read from the store during AuditDelay. A single read at the end would
// miss an outage that has delayed the invalidation, and a failover that has just undone it.
const auditPolls = 10

func (e *Engine) pollInterval() time.Duration { return e.policy.AuditDelay / auditPolls }

// runAudits takes audits through their steps. One that a step drops is inconclusive.
func (e *Engine) runAudits(trigger trace.SpanContext, audits []*audit) {
	shadow := audits[0].loaded != nil
	if !shadow && !e.loadForAudit(trigger, audits, false) {
		for _, a := range audits {
			a.outcome = &e.Counters.Audits.Skipped
		}
		return
	}
	audits = e.keepAudits(audits, func(_ int, a *audit) bool {
		d := e.judge(a, shadow)
		if a.loaded = nil; d.matches() {
			a.outcome = &e.Counters.Audits.Matches
		}
		return d.kind != ""
	})
	for polls := 0; polls < auditPolls || !e.loadForAudit(trigger, audits, true); polls++ { // tries as often again for a slot
		if polls == auditPolls {
			e.rt.lateAudits.Add(1)
			defer e.rt.lateAudits.Add(-1)
		}
		if audits = e.keepStored(audits); len(audits) == 0 || polls == 2*auditPolls || !e.sleep(e.pollInterval()) {
			return
		}
	}
	for _, a := range e.keepStored(audits) {
		if d := e.judge(a, shadow); d.kind != "" {
			a.outcome = &e.Counters.Audits.Mismatches
			e.reportMismatch(a, d)
		}
	}
}

// judge compares the entry of an audit with the latest load, unless that may have found nothing because the loader is a
// stub (design rule 13) or lacks a caller's context. In shadow mode, a load with that context has differed too.
func (e *Engine) judge(a *audit, shadow bool) difference {
	s, d, background := &e.auditor, e.compare(a.cached, a.loaded), a.loaded.Why == whyAudit
	trusted := !e.Pending.MayHaveOnlyCopies.Load() && (shadow || s.proven.Load() || e.values.BackgroundContext != nil)
	switch {
	case d.matches() && !trusted, d.kind != "" && explainsDifference(a.cached, a.loaded): // neither is a failure of the loader
		return difference{}
	case d.kind != "" && !a.cached.Negative && !trusted:
		d = difference{}
	}
	if !d.known && (background || a.loaded.describesRow()) {
		s.failedAt.Store(e.rt.Clock.Now())
		s.failures.Add(1)
	} else if background && !a.cached.Negative {
		s.failures.Store(0)
	}
	return d
}

// keepAudits returns the audits that meet a condition, and ends the others.
func (e *Engine) keepAudits(audits []*audit, keep func(int, *audit) bool) (kept []*audit) {
	for i, a := range audits {
		if keep(i, a) {
			kept = append(kept, a)
		} else {
			e.endAudit(a)
		}
	}
	return kept
}

// mayAudit reports whether audits may still cause work.
func (e *Engine) mayAudit() bool { return !e.ended() && e.Rollout() != RolloutOff }

// loadForAudit loads the keys of audits like a refresh, but stores nothing. It reports false if it gets no slot. The load
// that confirms a difference reads the primary; see RecentlyInvalidated.
func (e *Engine) loadForAudit(trigger trace.SpanContext, audits []*audit, confirming bool) bool {
	if !e.acquireAuditSlot(confirming) {
		return false
	}
	g := newBackgroundGroup(trigger, e.rt.releaseAuditSlot)
	g.begin(context.Background(), e.backgroundLoader())
	defer g.values.Release()
	defer g.endBackground()
	keys := make([]Key, len(audits))
	for i, a := range audits {
		keys[i] = e.keys.Of(a.cached)
	}
	ctx, span := e.startLoadSpan(g, whyAudit, len(keys))
	scope := &loadScope{mode: mode.Nested, recent: confirming, repeats: true}
	out := e.callLoader(ctx, g, scope, keys)
	span.End(kindOf(out.Err))
	if !e.auditor.proven.Load() && e.foundData(&out) {
		e.auditor.proven.Store(true)
	}
	for i, a := range audits {
		a.loaded = new(e.loadedAnswer(out.at(i), whyAudit, 0))
		if a.loaded.Err == nil {
			a.loaded.lost, _ = e.encode(new(store.Fill), a.loaded.Row) // compare reports a failure
		}
		if a.loaded.expires = scope.expires.Load(); a.loaded.reads != nil {
			a.loaded.expires = a.loaded.reads.expires
		}
	}
	return true
}

// keepStored returns the audits whose entries a consistent read would still return, although an invalidation could have
// removed them.
func (e *Engine) keepStored(audits []*audit) []*audit {
	if len(audits) == 0 || !e.mayAudit() {
		return nil
	}
	g, flights := newBackgroundGroup(trace.SpanContext{}, nil), make([]*flight, len(audits))
	for i, a := range audits {
		flights[i] = &flight{group: g}
		e.begin(flights[i], e.keys.Of(a.cached), a.physical, a.hash)
	}
	e.lookup(context.Background(), flights, lookupOptions{probe: true, latest: true})
	audits = e.keepAudits(audits, func(i int, a *audit) bool {
		found := &flights[i].answer
		return found.Why == WhyHit && found.Origin == a.cached.Origin && found.Row.Digest == a.cached.Digest
	})
	physical := make([]string, len(audits))
	for i, a := range audits {
		physical[i] = a.physical
	}
	deletable := e.store.AcceptsDeletes(context.Background(), physical)
	return e.keepAudits(audits, func(int, *audit) bool { return deletable })
}
