package loading

import (
	"context"
	"sync/atomic"

	"go.opentelemetry.io/otel/trace"

	"github.com/go-nearside/nearside/cache/internal/loadlimit"
	"github.com/go-nearside/nearside/cache/internal/mode"
	"github.com/go-nearside/nearside/internal/detach"
)

// Group holds the context that the loads of one call share, and counts the callers that wait for any of them. Its life
// begins with Open or OpenBackground.
type Group struct {
	// These fields are set by Begin.
	Loader  Loader
	Outer   *Scope           // the load whose loader made the call, if any
	Session *mode.Session    // of the call; may be nil
	Values  *detach.Borrowed // a context that is never canceled
	Context context.Context  // canceled when the last waiter leaves
	cancel  context.CancelFunc
	caller  context.Context // of the call; only the loader may read it
	inTx    bool            // the call is inside InTx

	background  *background // nil unless it is a refresh or an audit
	waiters     atomic.Int64
	priority    loadlimit.Priority
	transaction turn           // its keys can be split among several loads
	waitsFor    map[*Group]int // guarded by waitGraph; the number of its loaders' waits for each other group
}

// background is the part of a Group that only refreshes and audits have.
type background struct {
	trigger trace.SpanContext // of the read that caused it
	release func()            // frees its load slot; nil once the loader has taken that over
}

// Open makes the caller the only waiter of a new group.
func (g *Group) Open() { g.waiters.Store(1) }

// OpenBackground is Open for a refresh or an audit, which has no callers and already holds a load slot. release frees
// that slot.
func (g *Group) OpenBackground(trigger trace.SpanContext, release func()) {
	g.background = &background{trigger: trigger, release: release}
	g.Open()
}

// EndBackground cancels the context of such a group, and frees its slot unless a loader has taken that over.
func (g *Group) EndBackground() {
	if release := g.takeSlot(); release != nil {
		release()
	}
	g.Leave()
}

// inBackground reports whether a group, which may be nil, comes from OpenBackground.
func (g *Group) inBackground() bool { return g != nil && g.background != nil }

// takeSlot transfers the load slot of a background group to the caller. It returns nil if there is none.
func (g *Group) takeSlot() (release func()) {
	if g.background == nil {
		return nil
	}
	release = g.background.release
	g.background.release = nil
	return release
}

// Begin prepares the group to continue in other goroutines. The caller must release g.Values before it returns to the
// application.
func (g *Group) Begin(ctx context.Context, loader Loader) {
	m := mode.Of(ctx)
	g.Loader = loader
	g.Outer = Enclosing(ctx)
	g.Session = m.Session
	g.caller = ctx
	g.inTx = m.Tx.Open()
	g.Values = detach.Borrow(ctx)
	g.Context, g.cancel = context.WithCancel(g.Values)
}

// Join adds a waiter. It reports false if the last one has already left.
func (g *Group) Join() bool {
	for {
		waiters := g.waiters.Load()
		if waiters <= 0 {
			return false
		}
		if g.waiters.CompareAndSwap(waiters, waiters+1) {
			return true
		}
	}
}

// Leave removes a waiter. The last one cancels the load.
func (g *Group) Leave() {
	waiters := g.waiters.Add(-1)
	if waiters == 0 && g.cancel != nil {
		g.cancel()
	}
}

// Prioritized returns a channel that is closed once a loader that holds a slot waits for the group.
func (g *Group) Prioritized() <-chan struct{} { return g.priority.Context().Done() }
