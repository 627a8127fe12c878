// Package cachehook has the parts of package cache that other packages of the module use beyond its API. hook.Of returns them.
package cachehook

import (
	"context"
	"time"
)

// Cache is the internal side of a cache.Cache.
type Cache interface {
	// NoteSource records that the values come from a database, even if the cache has no loader.
	// The cache is then invalidated whenever Redis may have lost changes that cannot be replayed.
	NoteSource()
	// Normalizes reports whether the cache has Hooks.Normalize.
	Normalizes() bool
	// Hide omits a cache that the library uses itself from Client.Caches and the metrics.
	Hide()
}

// Client is the internal side of a cache.Client.
type Client interface {
	// Suspend makes caches behave as in ModeOff until resume is called, whatever their mode. With tagged, that includes all
	// caches of the client that have tags, and those that are created later. Authoritative caches return ErrUnavailable.
	Suspend(caches []Cache, tagged bool) (resume func())
	// LimitAges is like Suspend, but only makes the entries expire in this process once they are older than Config.DegradedTTL. It
	// does not apply to authoritative or hidden caches. It reports whether the feed with the name had no limit before.
	LimitAges(feed string, caches []Cache, tagged bool) (began bool)
	// UnlimitAges undoes LimitAges, also that of an earlier feed with the name, and reports whether there was a limit.
	UnlimitAges(feed string) (ended bool)
	// WatchReloads makes Client.Check report the caches whose entries are invalidated constantly.
	WatchReloads()
	// Verify implements cachetest.Verify. An entry that differs is a problem unless it is invalidated within grace.
	Verify(ctx context.Context, grace time.Duration) (compared int, problems []string)
}
