package cache

import (
	"context"

	"github.com/go-nearside/nearside/cache/internal/engine/loading"
	"github.com/go-nearside/nearside/cache/internal/mode"
)

// Bypass returns a context whose reads skip both tiers. For transactions, prefer [InTx].
//
// Get, GetResult, GetMany and Fetch call the loader with this context and return its value without
// passing it through the codec. [Single] loads keys sequentially, and [Config].MaxLoads does not
// apply, because the transaction already has its connection.
//
// Update, Set and SetMany invalidate their keys and store nothing. A concurrent reader can cache
// the old row again until the transaction commits, so call Invalidate after the commit as well.
//
// An authoritative cache has no other source, so it ignores Bypass: its reads and writes use Redis as usual.
func Bypass(ctx context.Context) context.Context {
	return mode.With(ctx, func(m *mode.Mode) { m.Bypass = true })
}

// Consistent returns a context whose reads reflect every invalidation that any instance had confirmed
// before the read began. They skip the local tier, so a cached value costs a Redis round trip. If
// Redis is unavailable, Policy.Fallback applies, but no local entry is served.
//
// The contexts passed to the function of Update, and to loaders unless their dependencies are tracked,
// are already consistent. The context of a lock from package lock reflects the invalidations from
// before it was acquired, and package session makes reads consistent for clients that have written recently.
func Consistent(ctx context.Context) context.Context {
	return mode.With(ctx, func(m *mode.Mode) { m.Consistent = true })
}

// MaxDependencies is the maximum number of entries that an entry can depend on, directly or indirectly; see
// [Policy].TrackDependencies. A value with more is returned without being cached.
const MaxDependencies = 5000

// Untracked returns a context whose reads do not become dependencies of the enclosing load; see
// [Policy].TrackDependencies. They are consistent, like the reads of any other loader, and the writer
// must invalidate the outer entry itself. Outside such a load, it returns ctx.
func Untracked(ctx context.Context) context.Context {
	if !mode.Of(ctx).Tracked {
		return ctx
	}
	return mode.With(ctx, func(m *mode.Mode) {
		m.Tracked = false
		m.Excluded = true
		m.Consistent = true
	})
}

// RecentlyInvalidated reports whether the loader that received ctx should read from the primary,
// because one of its keys was invalidated within Policy.ReplicaLag, or because Redis cannot be asked.
// It is always true under [Bypass] and [InTx].
//
// The tags of a value are known only after its load. If one turns out to be recently invalidated, a
// loader that got false is called again and gets true.
func RecentlyInvalidated(ctx context.Context) bool { return loading.RecentlyInvalidated(ctx) }
