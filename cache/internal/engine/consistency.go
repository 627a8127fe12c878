package engine

import (
	"context"
	"time"

	"github.com/go-nearside/nearside/cache/internal/mode"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/barrier"
)

// level is how much a read must verify.
type level uint8

const (
	levelOrdinary   level = iota // it may use the local tier
	levelConsistent              // it must be verified in a shared store
	levelSource                  // an invalidation may not have been sent yet, so a value that can be loaded must be
)

// levelOf returns the level of a read with ctx, whose mode is m. A session's token is untrusted, so it is ignored
// during an outage, when it would cause database queries.
func (rt *Runtime) levelOf(ctx context.Context, m *mode.Mode) level {
	consistent := m.Consistent || m.Session.Until() != 0 && !rt.Backend.Failing()
	if at, ok := barrier.Of(ctx); ok {
		since := time.Since(at)
		if since < 0 {
			return levelSource
		}
		consistent = consistent || since < rt.staleWindow()
	}
	if consistent && rt.Backend.Shared() {
		return levelConsistent
	}
	return levelOrdinary
}

// Immediate removes Bypass and InTx from the context of a call to an authoritative cache. There is no source to read
// instead, and its values are not part of the transaction.
func (e *Engine) Immediate(ctx context.Context) context.Context {
	if !e.policy.Authoritative || !mode.Of(ctx).Uncommitted() {
		return ctx
	}
	return mode.With(ctx, func(m *mode.Mode) { m.Bypass, m.Tx = false, nil })
}

// windowMargin allows for clock differences between instances, and for the read that precedes a local copy.
const windowMargin = 2 * time.Second

// staleWindow returns how long a local entry can survive an invalidation whose message is lost.
func (rt *Runtime) staleWindow() time.Duration {
	window := rt.DegradedTTL + 4*rt.Heartbeat
	if rt.Backend.BusState() != store.BusLive {
		window = max(window, time.Duration(rt.longestLocalTTL.Load()))
	}
	return window + windowMargin
}

// observeLocalTTL records the Policy.LocalTTL of a new cache.
func (rt *Runtime) observeLocalTTL(ttl time.Duration) {
	for old := rt.longestLocalTTL.Load(); old < int64(ttl) && !rt.longestLocalTTL.CompareAndSwap(old, int64(ttl)); {
		old = rt.longestLocalTTL.Load()
	}
}

// extendSession makes the session of ctx consistent until every instance has noticed a write.
func (rt *Runtime) extendSession(ctx context.Context) {
	if session := mode.Of(ctx).Session; session != nil && rt.Backend.Shared() {
		session.Extend(time.Now().Add(rt.staleWindow()).UnixMilli())
	}
}
