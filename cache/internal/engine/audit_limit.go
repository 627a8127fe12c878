package engine

import (
	"math/rand/v2"
	"sync/atomic"
	"time"
)

// auditLimiter enforces Policy.AuditLimit, with a burst of one second. Times are on the client's clock.
type auditLimiter struct {
	full atomic.Int64 // when the whole burst will be available again

	windowEnd         atomic.Int64
	offered, previous atomic.Int64 // the sampled hits in this second, and in the last one that had any
}

// allow reports whether a hit may be audited. Excess hits are dropped at random, because the first keys of a repeated
// batch would otherwise use up the limit every time.
func (l *auditLimiter) allow(now, perSecond int64) bool {
	const second = int64(time.Second)
	if end := l.windowEnd.Load(); now >= end && l.windowEnd.CompareAndSwap(end, now+second) {
		l.previous.Store(l.offered.Swap(0))
	}
	l.offered.Add(1)
	if demand := l.previous.Load(); demand > perSecond && rand.Int64N(demand) >= perSecond {
		return false
	}
	for {
		full := l.full.Load()
		next := max(now, full) + second/perSecond
		if next > now+second {
			return false
		}
		if l.full.CompareAndSwap(full, next) {
			return true
		}
	}
}

// NewAuditSlots returns Runtime.AuditSlots. A client's audits hold at most a quarter of its load slots, so that a hung
// source leaves slots for the callers of other caches.
func NewAuditSlots(maxLoads int) chan struct{} { return make(chan struct{}, max(1, maxLoads/4)) }

// acquireAuditSlot takes an idle load slot. It never waits behind callers. New audits give up while a confirmation
// lacks a slot, so that their queue cannot starve it.
func (e *Engine) acquireAuditSlot(confirming bool) bool {
	if !e.awaitAuditTurn() {
		return false
	}
	acquired := e.mayAudit() && (confirming || e.rt.lateAudits.Load() == 0) && e.rt.Limiter.TryAcquire()
	if !acquired {
		<-e.rt.AuditSlots
	}
	return acquired
}

// awaitAuditTurn adds an element to Runtime.AuditSlots. It waits briefly behind other audits, because the later reads
// of a request would otherwise never be audited with a small MaxLoads.
func (e *Engine) awaitAuditTurn() bool {
	// On a busy machine, the timer below can expire before its select begins, which then chooses at random.
	select {
	case e.rt.AuditSlots <- struct{}{}:
		return true
	default:
	}

	select {
	case e.rt.AuditSlots <- struct{}{}:
		return true
	case <-time.After(e.pollInterval()):
	case <-e.stopped:
	case <-e.rt.Closing:
	}
	return false
}

func (rt *Runtime) releaseAuditSlot() {
	rt.Limiter.Release()
	<-rt.AuditSlots
}

// inAudit reports whether s or a load around it belongs to an audit. s may be nil. The reads of such a load take no
// further slots, and are not audited, which could continue forever.
func (s *loadScope) inAudit() bool {
	for ; s != nil; s = s.outer {
		if s.repeats && s.group.inBackground() {
			return true
		}
	}
	return false
}
