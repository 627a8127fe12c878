// Package cachehook lets other packages of the module call the parts of package cache that are not in its API. Package
// cache sets its variables.
package cachehook

import (
	"context"
	"time"
)

// Cache is a *cache.Cache, whose package imports this one.
type Cache interface{ Name() string }

// NoteSource records that the values of a cache come from a database, even if no loader has returned one in this process.
// The cache is then invalidated when Redis has lost more changes than can be replayed.
var NoteSource func(Cache)

// Hide omits a cache that the library uses itself from Client.Caches and the metrics.
var Hide func(Cache)

// Client is a *cache.Client.
type Client interface{ Local() bool }

// Suspend makes caches behave as in ModeOff until resume is called, whatever their mode. With tagged, that includes all
// caches of the client that have tags, and those that are created later. Authoritative caches return ErrUnavailable.
var Suspend func(client Client, caches []Cache, tagged bool) (resume func())

// WatchReloads makes Client.Check report the caches whose entries are invalidated constantly.
var WatchReloads func(Client)

// Verify implements cachetest.Verify. An entry that differs is a problem unless it is invalidated within grace.
var Verify func(ctx context.Context, client Client, grace time.Duration) (compared int, problems []string)
