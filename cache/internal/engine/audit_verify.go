package engine

import (
	"bytes"
	"context"
	"errors"

	"go.opentelemetry.io/otel/trace"

	"github.com/go-nearside/nearside/cache/internal/mode"
	"github.com/go-nearside/nearside/internal/codec"
	"github.com/go-nearside/nearside/internal/guard"
	"github.com/go-nearside/nearside/internal/retry"
)

// auditPolls is how often a differing entry is read from the store during AuditDelay. A single read at the end would
// miss an outage that has delayed the invalidation, and a failover that has just undone it.
const auditPolls = 10

// runAudits takes audits through their steps. One that a step drops is inconclusive.
func (e *Engine) runAudits(trigger trace.SpanContext, audits []*audit) {
	if audits[0].loaded == nil {
		loaded := e.auditor.loading.Add(1) <= maxAuditLoads && e.loadForAudit(trigger, audits, false)
		if e.auditor.loading.Add(-1); !loaded {
			for _, a := range audits {
				a.outcome = &e.Counters.Audits.Skipped
			}
			return
		}
	}
	audits = e.keepAudits(audits, func(_ int, a *audit) bool {
		d := e.compare(a.cached, a.loaded)
		if a.loaded = nil; d.known && d.kind == "" {
			a.outcome = &e.Counters.Audits.Matches
		}
		return d.kind != ""
	})
	for range auditPolls {
		if audits = e.keepStored(audits); len(audits) == 0 || !retry.Sleep(e.rt.Closing, e.policy.AuditDelay/auditPolls) {
			return
		}
	}
	if e.loadForAudit(trigger, audits, true) {
		for _, a := range e.keepStored(audits) {
			if d := e.compare(a.cached, a.loaded); d.kind != "" {
				a.outcome = &e.Counters.Audits.Mismatches
				e.reportMismatch(a, d)
			}
		}
	}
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

// loadForAudit loads the keys of audits like a refresh, but stores nothing. It reports false if no slot is idle. primary
// is the result of RecentlyInvalidated.
func (e *Engine) loadForAudit(trigger trace.SpanContext, audits []*audit, primary bool) bool {
	if !e.mayAudit() || !e.rt.Limiter.TryAcquire() {
		return false
	}
	g := newBackgroundGroup(trigger, e.rt.Limiter.Release)
	g.begin(context.Background(), e.backgroundLoader())
	defer g.values.Release()
	defer g.endBackground()
	keys := make([]Key, len(audits))
	for i, a := range audits {
		keys[i] = e.keys.Of(a.cached)
	}
	ctx, span := e.startLoadSpan(g, whyAudit, len(keys))
	scope := &loadScope{mode: mode.Nested, recent: primary, repeats: true}
	out := e.callLoader(ctx, g, scope, keys)
	span.End(kindOf(out.Err))
	for i, a := range audits {
		a.loaded = new(e.loadedAnswer(out.at(i), whyAudit, 0))
		if a.loaded.expires = scope.expires.Load(); a.loaded.reads != nil {
			a.loaded.expires = a.loaded.reads.expires
		}
	}
	return true
}

// keepStored returns the audits whose entries a consistent read would still return.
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
	return e.keepAudits(audits, func(i int, a *audit) bool {
		found := &flights[i].answer
		return found.Why == WhyHit && found.Origin == a.cached.Origin && found.Row.Digest == a.cached.Digest
	})
}

// difference is the result of a comparison.
type difference struct {
	known  bool
	kind   MismatchKind // empty if there is no known difference
	fields []string
}

// compare compares an entry with a later result of the loader.
func (e *Engine) compare(cached *Row, loaded *Answer) (d difference) {
	switch missing := loaded.Err != nil; {
	case !loaded.describesRow(), loaded.expires != 0: // the latter may come from a lagging replica
	case cached.Negative && missing:
		d.known = true
	case cached.Negative:
		d = difference{known: true, kind: MismatchInserted}
	case missing:
		d = difference{known: true, kind: MismatchDeleted}
	default:
		guard.Run(func() (err error) { d, err = e.compareValues(cached, loaded.Row); return err }, func(err error) {
			if err != nil {
				e.warnHook("an audit failed to compare two values", err)
			}
		})
	}
	if d.kind != "" && !cached.Negative && e.Pending.MayHaveOnlyCopies.Load() { // the loader may be a stub (design rule 13)
		return difference{}
	}
	return d
}

var errNoEqual = errors.New("Policy.LocalOnly requires Hooks.Equal")

// compareValues compares private copies from the codec. What that omits is not cached, and callers may be initializing
// it in the shared value.
func (e *Engine) compareValues(cached, loaded *Row) (d difference, err error) {
	rows := [2]*Row{cached, loaded}
	if !e.policy.LocalOnly {
		var payloads [2][]byte
		for i, row := range rows {
			if payloads[i], err = e.values.Encode(row); err != nil {
				return d, err
			}
		}
		if bytes.Equal(payloads[0], payloads[1]) {
			return difference{known: true}, nil
		}
		for i, payload := range payloads {
			if rows[i], err = e.decode(e.keys.Of(cached), payload); err != nil {
				return d, err
			}
		}
		d.fields = codec.Diff(e.values.Of(rows[0]), e.values.Of(rows[1]))
	} else if e.values.Equal == nil {
		return d, errNoEqual
	}
	if d.known = true; e.values.Equal != nil && !e.values.Equal(rows[0], rows[1]) || e.values.Equal == nil && len(d.fields) > 0 {
		d.kind = MismatchChanged
	}
	return d, nil
}
