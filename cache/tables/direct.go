package tables

import (
	"context"
	"net/http"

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

// needsOriginal reports whether a call must skip the cache and MaxLoads.
func (f *function) needsOriginal(ctx context.Context) bool {
	m := mode.Of(ctx)
	switch {
	case m.Bypasses(), m.InUpdate, ctx.Value(writerKey{}) != nil:
		return true
	case loading.Enclosing(ctx) != nil:
		tracked := loading.RecorderOf(ctx) != nil // the feed then invalidates the loader's entry too
		return !tracked
	case callstack.Idle():
		return false
	}

	inside := callstack.Find()
	switch {
	case inside.Direct, inside.Load:
		return true
	case inside.Read, ctx.Value(http.ServerContextKey) != nil: // the context of a request, without the mark of a writer
		return false
	}

	mayBeWriter := f.set.writers.Load() > 0
	mayBeLoader := callstack.Loading() && isEmpty(ctx)
	if mayBeWriter || mayBeLoader {
		f.countUnattributed()
	}
	return mayBeWriter || mayBeLoader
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
