package tables

import (
	"context"
	"fmt"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/go-nearside/nearside/cache/internal/callstack"
	"github.com/go-nearside/nearside/cache/internal/engine/loading"
	"github.com/go-nearside/nearside/cache/internal/mode"
)

// Three kinds of code must reach the database through the wrapped functions that they call:
//
//   - A request that writes may save what it has read, including the columns that a declaration ignores.
//   - A loader or an Update stores what it has read. Its writers do not wait for the feed before they invalidate that.
//   - A wrapped function holds one of the MaxLoads, so waiting for another could deadlock.
//
// They are recognized by their context, and otherwise by their stack. A goroutine that they start without the context has
// neither. So while they run, a call is cached only if it is known to come from elsewhere.

// writerKey is the context key that marks a request that writes.
type writerKey struct{}

// caller is what a call's context and stack show about the code that has made it.
type caller int

const (
	reader       caller = iota // it may get a cached result
	direct                     // it needs the original, without waiting for one of the MaxLoads
	unattributed               // it may belong to such code, but also to a job or another server
)

func (f *function) callerOf(ctx context.Context) caller {
	m := mode.Of(ctx)
	if m.Bypasses() || m.InUpdate || ctx.Value(writerKey{}) != nil {
		return direct
	}
	if load := loading.Enclosing(ctx); load != nil {
		return f.callerIn(ctx, load)
	}
	mayBeWriter := f.set.writers.mayBeRunning()
	if callstack.Idle() && !mayBeWriter {
		return reader
	}

	inside := callstack.Find()
	switch {
	case inside.Direct, inside.Load:
		return direct
	case inside.Read, ctx.Value(http.ServerContextKey) != nil: // the context of a request, without the mark of a writer
		return reader
	case mayBeWriter, callstack.Loading() && isEmpty(ctx):
		f.countUnattributed()
		return unattributed
	}
	return reader
}

// callerIn is callerOf for the context of a loader. If that tracks its dependencies, the feed invalidates its entry too, but
// not one that is built from it without tracking.
func (f *function) callerIn(ctx context.Context, load *loading.Scope) caller {
	if loading.RecorderOf(ctx) == nil {
		return direct
	}
	if outer := load.UntrackedCache(); outer != "" {
		f.report("untracked", fmt.Sprintf("is read through a cache that tracks dependencies by %q, which does not", outer), "the latter can keep a stale result until its TTL expires",
			"call the function from there directly, or set Policy.TrackDependencies there too")
		return direct
	}
	return reader
}

// writers knows whether the handler of a request that writes may be running.
type writers struct {
	running   atomic.Int64
	abandoned atomic.Pointer[time.Time] // when a request last ended early, or nil
}

// abandonedFor is how long a handler is assumed to continue after middleware such as http.TimeoutHandler has given up on it.
const abandonedFor = 10 * time.Second

func (w *writers) begin() { w.running.Add(1) }

func (w *writers) end(early bool) {
	if early {
		w.abandoned.Store(new(time.Now()))
	}
	w.running.Add(-1)
}

func (w *writers) mayBeRunning() bool {
	if w.running.Load() > 0 {
		return true
	}
	at := w.abandoned.Load()
	return at != nil && time.Since(*at) < abandonedFor
}

// isEmpty reports whether a context says nothing about its caller.
func isEmpty(ctx context.Context) bool { return ctx == context.Background() || ctx == context.TODO() }

// unattributedWindow is the number of such calls that are compared with the hits in the same time.
const unattributedWindow = 1000

// countUnattributed reports the calls that skip the cache only because their caller is unknown, if they outnumber the hits.
func (f *function) countUnattributed() {
	calls := f.unattributed.Add(1)
	if calls%unattributedWindow != 0 {
		return
	}
	hits := f.hits()
	before := f.hitsAtWindow.Swap(hits)
	if hits-before < unattributedWindow {
		f.report("callers", "is mostly not cached, because its callers cannot be told from the writing requests and loaders that run at the same time", queriesDatabase,
			"pass the context of the request, or put Set.Middleware inside any middleware that starts a goroutine, such as http.TimeoutHandler")
	}
}
