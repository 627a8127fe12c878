package loading

import (
	"context"

	"github.com/go-nearside/nearside/cache/internal/caller"
	"github.com/go-nearside/nearside/cache/internal/mode"
)

// IsReader reports whether a caller is a request or job that only reads, or a loader whose entry the feed invalidates too. No other
// caller may get a result that depends on a feed:
//
//   - A request that writes, or a job, may save what it has read, including the columns that a declaration ignores.
//   - A loader or an Update stores what it has read. Its writers do not wait for the feed before they invalidate that.
//   - A wrapped function holds one of the MaxLoads, so waiting for another could deadlock.
func IsReader(ctx context.Context, roles caller.Role) bool {
	m := mode.Of(ctx)
	mayKeep := roles.Has(caller.Writer|caller.Loader) || m.Excluded
	return roles.Has(caller.Reader|caller.Tracker) && !mayKeep && !m.Bypasses()
}
