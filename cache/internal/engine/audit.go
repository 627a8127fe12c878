package engine

import (
	"context"
	"math"
	"math/rand/v2"
	"sync"
	"sync/atomic"

	"go.opentelemetry.io/otel/trace"

	"github.com/go-nearside/nearside/internal/guard"
)

// An audit compares a hit with the source, to find the writes that were never invalidated:
//
//	sample -> admit -> load -> compare -> watch the entry for AuditDelay -> load -> compare -> report
//
// A difference alone proves nothing, because the invalidation may be on its way. It does show that the write has
// committed, so its invalidation is overdue if the store still has the same entry after AuditDelay. This file selects
// the hits, audit_limit.go bounds the work, audit_verify.go judges them, and audit_report.go handles the mismatches.

// maxAudits limits the keys of a cache that are being audited. Each holds a value, and at most one goroutine.
const maxAudits = 256

// AuditCounters count each sampled hit once.
type AuditCounters struct{ Matches, Mismatches, Inconclusive, Skipped atomic.Uint64 }

type auditor struct {
	limiter  auditLimiter
	proven   atomic.Bool  // the loader has found a row for an audit, so it works without a caller's context
	failures atomic.Int64 // consecutive audits whose load or comparison had no usable result
	failedAt atomic.Int64 // the last of them, on the client's clock

	mu     sync.RWMutex
	active map[uint64]bool // guarded by mu; by the hash of the key
	recent []Mismatch      // guarded by mu; newest first
}

// audit is the examination of one hit.
type audit struct {
	cached   *Row
	physical string
	hash     uint64
	loaded   *Answer        // the latest result of the loader
	outcome  *atomic.Uint64 // one of the AuditCounters
}

// auditThreshold converts a sample rate for Sampled.
func auditThreshold(rate float64) uint64 {
	if rate >= 1 {
		return math.MaxUint64
	}
	return uint64(math.Ldexp(max(0, rate), 64))
}

// Sampled reports whether the caller must pass the hit with a serial number to Audit. Multiples of the golden ratio
// are spread evenly even if keys are read in a cycle, and are cheaper than random numbers.
func (e *Engine) Sampled(serial uint64) bool {
	return e.auditBelow != 0 && serial*0x9e3779b97f4a7c15 < e.auditBelow
}

// FirstSerial returns the serial number for the first hit of a batch.
func (e *Engine) FirstSerial() uint64 {
	if e.auditBelow == 0 {
		return 0
	}
	return rand.Uint64()
}

// auditResults samples the hits among the results of a read.
func (e *Engine) auditResults(ctx context.Context, ops []*Op) {
	var sampled []*Row
	serial := e.FirstSerial()
	for i, op := range ops {
		if op.Result.Why == WhyHit && e.Sampled(serial+uint64(i)) {
			sampled = append(sampled, op.Result.Row)
		}
	}
	e.Audit(ctx, sampled...)
}

// Audit compares entries that were just served with the source, in the background.
func (e *Engine) Audit(ctx context.Context, rows ...*Row) {
	var audits []*audit
	for _, row := range rows {
		if a := e.admitAudit(ctx, row); a != nil {
			audits = append(audits, a)
		}
	}
	if len(audits) > 0 {
		e.startAudits(ctx, audits)
	}
}

// auditShadow is Audit for a hit whose key has been loaded since. It reports whether the entry is current. They are
// compared in the caller's goroutine, so that only differences count toward AuditLimit.
func (e *Engine) auditShadow(ctx context.Context, cached *Row, loaded *Answer) (current bool) {
	d := difference{known: true}
	identical := loaded.Err == nil && cached.Digest != 0 && cached.Digest == loaded.Row.Digest && len(loaded.lost) == 0
	if !identical {
		d = e.compare(cached, loaded)
	}
	if d.matches() {
		e.Counters.Audits.Matches.Add(1)
		return true
	}
	if a := e.admitAudit(ctx, cached); a != nil {
		a.loaded = &Answer{Row: loaded.Row, Err: loaded.Err, lost: loaded.lost, expires: loaded.expires, reads: loaded.reads} // loaded refers to the caller's context
		e.startAudits(ctx, []*audit{a})
	}
	return d.kind == MismatchCodec
}

// admitAudit registers the audit of a hit, or counts it as skipped and returns nil.
func (e *Engine) admitAudit(ctx context.Context, row *Row) *audit {
	s, now := &e.auditor, e.rt.Clock.Now()
	// A replica may be behind a recent entry, or the entry behind the replica.
	mayDiffer := row.StaleReason != 0 || row.Lagging || e.policy.ReplicaLag > 0 && now-row.Loaded < int64(e.policy.ReplicaLag)
	if !mayDiffer && !enclosingLoad(ctx).inAudit() {
		physical, hash, err := e.keys.Encode(e.keys.Of(row))
		// A key that is already being audited must not use up the limit.
		if err == nil && !s.isActive(hash) && s.limiter.allow(now, e.policy.AuditLimit) && s.activate(hash) {
			return &audit{cached: row, physical: physical, hash: hash, outcome: &e.Counters.Audits.Inconclusive}
		}
	}
	e.Counters.Audits.Skipped.Add(1)
	return nil
}

func (s *auditor) isActive(hash uint64) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.active[hash]
}

// activate registers the audit of a key, unless it has one or maxAudits is reached.
func (s *auditor) activate(hash uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.active[hash] || len(s.active) >= maxAudits {
		return false
	}
	s.active[hash] = true
	return true
}

// endAudit counts the outcome of an audit, and lets its key be audited again. Further calls do nothing.
func (e *Engine) endAudit(a *audit) {
	e.auditor.mu.Lock()
	defer e.auditor.mu.Unlock()
	if a.outcome != nil {
		delete(e.auditor.active, a.hash)
		a.outcome.Add(1)
		*a = audit{}
	}
}

// startAudits runs admitted audits together, and ends them whatever happens.
func (e *Engine) startAudits(ctx context.Context, audits []*audit) {
	trigger := trace.SpanContextFromContext(ctx)
	end := func(err error) {
		for _, a := range audits {
			e.endAudit(a)
		}
		if err != nil {
			e.warnHook("an audit failed", err)
		}
	}
	if !e.rt.Work.Go(func() { guard.Run(func() error { e.runAudits(trigger, audits); return nil }, end) }) {
		end(nil)
	}
}
