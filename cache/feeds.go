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
func (c *core) WrappedEngine() *engine.Engine { return c.Engine }

func (c *core) Hide() {
	c.hidden.Store(true)
	c.client.mu.Lock()
	defer c.client.mu.Unlock()
	c.client.applySuspensionsLocked(c)
}

func (c *clientState) WatchReloads() { c.rt.WatchesReloads.Store(true) }

// suspension is a set of caches whose invalidations do not arrive.
type suspension struct {
	caches []*core
	tagged bool // also all caches with tags
	// lapsed is the name of their feed if they serve entries up to the age of Config.DegradedTTL. Otherwise they serve nothing.
	lapsed string
}

func (s *suspension) covers(cache *core) bool {
	coveredByTags := s.tagged && cache.Kind.Tagged
	return coveredByTags || slices.Contains(s.caches, cache)
}

func newSuspension(lapsed string, caches []cachehook.Cache, tagged bool) *suspension {
	s := &suspension{lapsed: lapsed, tagged: tagged}
	for _, cache := range caches {
		s.caches = append(s.caches, cache.(*core))
	}
	return s
}

func (c *clientState) Suspend(caches []cachehook.Cache, tagged bool) (resume func()) {
	s := newSuspension("", caches, tagged)
	c.replaceSuspensions(func(*suspension) bool { return false }, s)
	return func() { c.replaceSuspensions(func(other *suspension) bool { return other == s }) }
}

func (c *clientState) LimitAges(feed string, caches []cachehook.Cache, tagged bool) (began bool) {
	return !c.replaceSuspensions(func(s *suspension) bool { return s.lapsed == feed }, newSuspension(feed, caches, tagged))
}

func (c *clientState) UnlimitAges(feed string) (ended bool) {
	return c.replaceSuspensions(func(s *suspension) bool { return s.lapsed == feed })
}

// replaceSuspensions reports whether any was outdated.
func (c *clientState) replaceSuspensions(outdated func(*suspension) bool, added ...*suspension) (removed bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	removed = slices.ContainsFunc(c.suspensions, outdated)
	if !removed && added == nil {
		return false
	}
	c.suspensions = append(slices.DeleteFunc(c.suspensions, outdated), added...)
	for _, cache := range c.caches {
		c.applySuspensionsLocked(cache)
	}
	return removed
}

func (c *clientState) applySuspensionsLocked(cache *core) {
	off := false
	var localAge, storedAge time.Duration
	limitable := !cache.Kind.Authoritative && !cache.hidden.Load() // a wrapped function watches its feed itself
	for _, s := range c.suspensions {
		switch {
		case s.lapsed == "":
			off = off || s.covers(cache)
		case limitable && s.covers(cache):
			localAge = c.config.DegradedTTL
			storedAge = c.config.DegradedTTL
		case limitable && cache.Kind.Tracked: // unlike a local hit, a read of the store checks the age of the inner entries
			localAge = c.config.DegradedTTL
		}
	}
	cache.Modes.SetSuspended(off)
	cache.Tiers.LimitAge(localAge, storedAge)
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
