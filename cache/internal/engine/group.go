package engine

import (
	"context"
	"sync/atomic"

	"go.opentelemetry.io/otel/trace"

	"github.com/go-nearside/nearside/cache/internal/loadlimit"
	"github.com/go-nearside/nearside/cache/internal/mode"
	"github.com/go-nearside/nearside/internal/detach"
	"github.com/go-nearside/nearside/internal/telemetry"
)

// loadGroup holds the context that the flights of one call share, and counts the callers that wait for any of them.
type loadGroup struct {
	// These fields are set by begin.
	loader  Loader
	caller  context.Context  // of the call that started the load; only the loader may read it
	outer   *loadScope       // the load whose loader made that call, if any
	inTx    bool             // that call is inside InTx
	session *mode.Session    // of that call; may be nil
	values  *detach.Borrowed // never canceled
	ctx     context.Context  // canceled when the last waiter leaves
	cancel  context.CancelFunc

	leaderLeft chan struct{} // closed when the call that started the load has left; nil unless it was already canceled

	refresh  *refreshRun // nil unless it is a refresh or an audit
	readSpan atomic.Pointer[telemetry.Span]
	waiters  atomic.Int64
	priority loadlimit.Priority
	waitsFor map[*loadGroup]int // guarded by waitGraph; the number of its loaders' waits for each other group
}

// refreshRun is the part of a loadGroup that only refreshes and audits have.
type refreshRun struct {
	trigger trace.SpanContext // of the read that caused it
	release func()            // frees its load slot; nil once the loader has taken that over
}

// newGroup returns the group for a round, with the caller as its only waiter.
func newGroup(p *Plan, ops []*Op) *loadGroup {
	g := &ops[0].group
	if p.Batch || ops[0].awaited != nil {
		g = new(loadGroup)
	}
	g.waiters.Store(1)
	return g
}

// newBackgroundGroup returns the group of a refresh or an audit. release frees its load slot.
func newBackgroundGroup(trigger trace.SpanContext, release func()) *loadGroup {
	g := &loadGroup{refresh: &refreshRun{trigger, release}}
	g.waiters.Store(1)
	return g
}

// endBackground cancels the context of such a group, and frees its slot unless a loader has taken that over.
func (g *loadGroup) endBackground() {
	if release := g.takeSlot(); release != nil {
		release()
	}
	g.leave()
}

// inBackground reports whether a group, which may be nil, has no callers. Its reads do not count as requests.
func (g *loadGroup) inBackground() bool { return g != nil && g.refresh != nil }

// begin prepares the group to continue in the background. The caller must release g.values before it returns to
// the application.
func (g *loadGroup) begin(ctx context.Context, loader Loader) {
	m := mode.Of(ctx)
	g.loader, g.caller, g.outer, g.inTx, g.session, g.values = loader, ctx, enclosingLoad(ctx), m.Tx.Open(), m.Session, detach.Borrow(ctx)
	g.ctx, g.cancel = context.WithCancel(g.values)
}

// takeSlot transfers the load slot of a refresh to the caller. It returns nil if there is none.
func (g *loadGroup) takeSlot() (release func()) {
	if g.refresh != nil {
		release, g.refresh.release = g.refresh.release, nil
	}
	return release
}

// join adds a waiter. It reports false if the last one has already left.
func (g *loadGroup) join() bool {
	for n := g.waiters.Load(); n > 0; n = g.waiters.Load() {
		if g.waiters.CompareAndSwap(n, n+1) {
			return true
		}
	}
	return false
}

// leave removes a waiter. The last one cancels the load.
func (g *loadGroup) leave() {
	if g.waiters.Add(-1) == 0 && g.cancel != nil {
		g.cancel()
	}
}

// span returns the span of the call that started the load, which is zero if that is not traced.
func (g *loadGroup) span() telemetry.Span {
	if span := g.readSpan.Load(); span != nil {
		return *span
	}
	return telemetry.Span{}
}
