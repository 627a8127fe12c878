// Package cachehook lets other packages of the module call the parts of package cache that are not in its API. Package
// cache sets its variables.
package cachehook

// Cache is a *cache.Cache, whose package imports this one.
type Cache interface{ Name() string }

// NoteSource records that the values of a cache come from a database, even if it has no loader in this process. The cache
// is then invalidated when Redis has lost more changes than can be replayed.
var NoteSource func(Cache)
