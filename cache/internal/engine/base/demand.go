package base

import (
	"sync/atomic"

	"github.com/go-nearside/nearside/cache/internal/caller"
)

// demand notices that no reader calls a cache which serves only readers.
type demand struct {
	read   atomic.Bool
	others atomic.Uint64 // the calls by others, until a reader has made one
}

// manyCalls is the number of calls from which such a cache is reported.
const manyCalls = 1000

// NoReaders and NoReadersRemedy are that report.
const (
	NoReaders       = "is called often, but never by a request or job that only reads"
	NoReadersRemedy = "use Set.Middleware of package tables, or MiddlewareWith if your reads use POST, and run jobs and RPCs that only read in Set.Read"
)

// NoteReader records a call by a reader.
func (c *Cache) NoteReader() {
	if !c.demand.read.Load() {
		c.demand.read.Store(true)
	}
}

// NoteOtherCaller records any other call. It does not count those of loads, which may need a function only for its declarations.
func (c *Cache) NoteOtherCaller(roles caller.Role) {
	if c.demand.read.Load() || roles.Has(caller.Loader|caller.Tracker) {
		return
	}
	calls := c.demand.others.Add(1)
	if calls == manyCalls {
		c.Log.Warn("nearside: the cache " + NoReaders + "; " + NoReadersRemedy)
	}
}

// LacksReaders reports whether the cache has had many calls, and none by a reader.
func (c *Cache) LacksReaders() bool {
	return !c.demand.read.Load() && c.demand.others.Load() >= manyCalls
}
