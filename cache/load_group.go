package cache

import (
	"context"
	"sync"
	"sync/atomic"

	"go.opentelemetry.io/otel/trace"

	"github.com/go-nearside/nearside/cache/internal/loadlimit"
	"github.com/go-nearside/nearside/cache/internal/mode"
	"github.com/go-nearside/nearside/internal/detach"
	"github.com/go-nearside/nearside/internal/telemetry"
)

// loadGroup holds the context shared by the flights of one call, and counts the callers that wait
// for any of them.
type loadGroup struct {
	// These fields are set by begin.
	caller context.Context  // of the call that started the load; only the loader may read it
	outer  *loadScope       // the load whose loader made that call, if any
	values *detach.Borrowed // never canceled
	ctx    context.Context  // canceled when the last waiter leaves
	cancel context.CancelFunc

	span    atomic.Pointer[telemetry.Span] // of the call that has begun it; nil if it is not traced
	asked   *trace.SpanContext             // of a refresh: who began it
	waiters atomic.Int64
	fills   sync.WaitGroup // what is loaded, on its way into the tiers

	release func() // gives back the slot that the load has from its start; nil if it has none, or the loader has it

	priority loadlimit.Priority
	waitsFor map[*loadGroup]int // guarded by waitGraph; the number of its loaders' waits for each other load
	inTx     bool               // the call that started it is inside InTx
}

// takeSlot hands the slot of a load to its loader, which gives it back when it ends. Only a refresh
// has one, and it has one load; the loads of a batch may come here at once.
func (l *loadGroup) takeSlot() (leave func()) {
	if leave = l.release; leave != nil {
		l.release = nil
	}
	return leave
}

// releaseSlot gives the slot back that no loader has taken.
func (l *loadGroup) releaseSlot() {
	if leave := l.takeSlot(); leave != nil {
		leave()
	}
}

// addCaller gives a new load its first waiter: the caller.
func (l *loadGroup) addCaller() *loadGroup {
	l.waiters.Store(1)
	return l
}

// begin prepares the load to continue in the background. The caller must release l.values before it
// returns to the application.
func (l *loadGroup) begin(ctx context.Context) {
	l.caller, l.outer, l.values = ctx, enclosingLoad(ctx), detach.Borrow(ctx)
	l.inTx = mode.Of(ctx).Tx.Open()
	l.ctx, l.cancel = context.WithCancel(l.values)
}

// awaitFills waits until what was loaded is in the tiers, while ctx lives.
func (l *loadGroup) awaitFills(ctx context.Context) {
	done := make(chan struct{})
	go func() { // ends with the fills, whose budgets bound them
		defer close(done)
		l.fills.Wait()
	}()
	select {
	case <-done:
	case <-ctx.Done():
	}
}

// join adds a waiter. It reports false if the last one has left already: then the load is
// cancelled.
func (l *loadGroup) join() bool {
	for {
		n := l.waiters.Load()
		if n == 0 {
			return false
		}
		if l.waiters.CompareAndSwap(n, n+1) {
			return true
		}
	}
}

// leave takes a waiter away. When the last one leaves, the load is cancelled.
func (l *loadGroup) leave() {
	if l.waiters.Add(-1) == 0 && l.cancel != nil {
		l.cancel()
	}
}

// traced returns the span of the call that has begun the load.
func (l *loadGroup) traced() telemetry.Span {
	if span := l.span.Load(); span != nil {
		return *span
	}
	return telemetry.Span{}
}
