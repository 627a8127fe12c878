package tables

import (
	"context"
	"net/http"
	"reflect"
	"slices"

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
// neither. So while they run, a call is cached only if it seems to come from elsewhere.

// writerKey is the context key that marks a request that writes, and the context of Set.Write.
type writerKey struct{}

// readerKey marks the context of Set.Read.
type readerKey struct{}

// caller is what a call's context and stack show about the code that has made it.
type caller int

const (
	reader       caller = iota // it may get a cached result
	direct                     // it needs the original, without waiting for one of the MaxLoads
	unattributed               // it may belong to such code, but also to a job or another server
	mayHoldSlot                // it is unattributed while loaders run, which may be waiting for it with all of the MaxLoads
)

func (f *function) callerOf(ctx context.Context) caller {
	if mode.Of(ctx).Bypasses() || ctx.Value(writerKey{}) != nil {
		return direct
	}
	if untracked := loading.UntrackedCache(ctx); untracked != nil {
		if through := loading.TrackingCache(ctx); through != nil { // a later hit of that cache can be stale
			f.reportUntracked(untracked, through)
		}
		return direct
	}
	if loading.RecorderOf(ctx) != nil { // the feed invalidates the loader's entry too
		return reader
	}
	return f.callerByStack(ctx)
}

// callerByStack is callerOf for a context that is not that of a writer, a loader or an Update.
func (f *function) callerByStack(ctx context.Context) caller {
	writers := &f.set.writers
	if callstack.Idle() && writers.idle() {
		return reader
	}
	inside := callstack.Find()
	switch {
	case inside.Direct, inside.Load:
		return direct
	case inside.Read, ctx.Value(readerKey{}) != nil, ctx.Value(http.ServerContextKey) != nil: // none has the mark of a writer
		return reader
	}

	loadersRun := callstack.Loading()
	mayBeLoader := loadersRun && hasNoValues(ctx)
	mayBeWriter := writers.mayBeRunning() || writers.abandonedCaller()
	if !mayBeLoader && !mayBeWriter {
		f.set.reportTimeout()
		return reader
	}
	f.countUnattributed()
	if loadersRun {
		return mayHoldSlot
	}
	return unattributed
}

var (
	contextType     = reflect.TypeFor[context.Context]()
	contextPackages = []string{"context", "os/signal"}
)

// hasNoValues reports whether a context has at most a deadline and a way to cancel it, and so says nothing about its caller.
// Package context has no way to ask that.
func hasNoValues(ctx context.Context) bool {
	return ctx == context.Background() || leadsToNoValues(reflect.ValueOf(ctx))
}

func leadsToNoValues(ctx reflect.Value) bool {
	ctx = reflect.Indirect(ctx)
	standard := ctx.IsValid() && slices.Contains(contextPackages, ctx.Type().PkgPath())
	if !standard || ctx.Type().Name() == "valueCtx" {
		return false
	}
	if ctx.NumField() == 0 {
		return true
	}
	parent := ctx.Field(0) // a context, or the embedded type that has it
	if parent.Type() == contextType {
		parent = parent.Elem()
	}
	return leadsToNoValues(parent)
}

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
			"pass the context of the request, run other callers in Set.Read, or put Set.Middleware inside any middleware that starts a goroutine, such as http.TimeoutHandler")
	}
}
