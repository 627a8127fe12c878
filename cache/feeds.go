package cache

import (
	"fmt"
	"slices"
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine"
	"github.com/go-nearside/nearside/cache/internal/engine/reading"
	"github.com/go-nearside/nearside/internal/cachehook"
)

// This file has what packages feed and tables need beyond the public API; see package cachehook.

func (c *core) NoteSource()                   { c.repair.HasSource.Store(true) }
func (c *core) Normalizes() bool              { return c.normalizes }
func (c *core) Hide()                         { c.hidden.Store(true) }
func (c *core) WrappedEngine() *engine.Engine { return c.Engine }

func (c *clientState) WatchReloads() { c.rt.WatchesReloads.Store(true) }

// suspension is a set of caches that are off, because this process does not receive their invalidations.
type suspension struct {
	caches []*core
	tagged bool // also all caches with tags
}

func (s *suspension) covers(cache *core) bool {
	coveredByTags := s.tagged && cache.Kind.Tagged
	return coveredByTags || slices.Contains(s.caches, cache)
}

func (c *clientState) Suspend(caches []cachehook.Cache, tagged bool) (resume func()) {
	s := &suspension{tagged: tagged}
	for _, cache := range caches {
		s.caches = append(s.caches, cache.(*core))
	}
	c.changeSuspensions(func() { c.suspensions = append(c.suspensions, s) })
	return func() {
		c.changeSuspensions(func() {
			c.suspensions = slices.DeleteFunc(c.suspensions, func(other *suspension) bool { return other == s })
		})
	}
}

func (c *clientState) changeSuspensions(change func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	change()
	for _, cache := range c.caches {
		c.applySuspensionsLocked(cache)
	}
}

func (c *clientState) applySuspensionsLocked(cache *core) {
	covered := slices.ContainsFunc(c.suspensions, func(s *suspension) bool { return s.covers(cache) })
	cache.Modes.SetSuspended(covered)
}

// reportWasteFor is how long Check reports entries that were invalidated constantly.
const reportWasteFor = 5 * time.Minute

// reloadFindings reports a cache that the rules of a feed invalidate too often.
func (c *core) reloadFindings() []Finding {
	waste := c.Reader.Reloads.Latest()
	if c.hidden.Load() || time.Since(waste.At) > reportWasteFor {
		return nil
	}
	what := fmt.Sprintf("has entries that are invalidated over %d times a minute", reading.ConstantReloads)
	if waste.Unchanged {
		what += ", and come back unchanged"
	}
	return []Finding{c.warning(what, fmt.Sprintf("it had %d loads for %d hits", waste.Loads, waste.Hits),
		"if the writes change a column that does not matter, such as a last login time, exclude it with feed.Options or tables.Dependency.Ignore; otherwise narrow the rule, or do not cache this")}
}
