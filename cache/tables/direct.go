package tables

import (
	"context"
	"sync/atomic"

	"github.com/go-nearside/nearside/cache/internal/caller"
	"github.com/go-nearside/nearside/cache/internal/engine/loading"
	"github.com/go-nearside/nearside/cache/internal/mode"
)

// Only a caller that is known not to keep a result may get a cached one:
//
//   - A request that writes, or a job, may save what it has read, including the columns that a declaration ignores.
//   - A loader or an Update stores what it has read. Its writers do not wait for the feed before they invalidate that.
//   - A wrapped function holds one of the MaxLoads, so waiting for another could deadlock.

// isReader reports whether a caller is a request or job that only reads, or a loader whose entry the feed invalidates too.
func isReader(ctx context.Context, roles caller.Role) bool {
	if roles.Has(caller.Writer|caller.Loader) || mode.Of(ctx).Bypasses() {
		return false
	}
	if roles.Has(caller.Tracker) {
		return loading.RecorderOf(ctx) != nil
	}
	return roles.Has(caller.Reader)
}

// demand notices a function that no reader calls.
type demand struct {
	read   atomic.Bool
	direct atomic.Uint64 // the calls by others, until a reader has made one
}

const (
	// manyCalls is the number of calls from which such a function is reported, and callsPerReport how often that is renewed.
	manyCalls      = 1000
	callsPerReport = 100

	noReaders = "no readers"
)

// noteCaller does not count the calls of loads, which may need the function only for its declarations.
func (f *function) noteCaller(reader bool, roles caller.Role) {
	switch {
	case f.demand.read.Load():
		return
	case reader:
		f.demand.read.Store(true)
		f.set.problems.withdraw(topic{f.name, noReaders})
		return
	case roles.Has(caller.Loader | caller.Tracker):
		return
	}
	calls := f.demand.direct.Add(1)
	if calls >= manyCalls && calls%callsPerReport == 0 {
		f.report(noReaders, "is called often, but never by a request or job that only reads", nothingCached,
			"use Set.Middleware, or MiddlewareWith if your reads use POST, and run jobs and RPCs that only read in Set.Read")
	}
}
