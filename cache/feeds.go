package cache

import (
	"slices"

	"github.com/go-nearside/nearside/internal/cachehook"
)

// This file has what package feed needs beyond the public API.

func init() {
	cachehook.NoteSource = func(cache cachehook.Cache) { coreOf(cache).Tiers.NoteReload() }
	cachehook.Hide = func(cache cachehook.Cache) { coreOf(cache).hidden.Store(true) }
	cachehook.Suspend = func(client cachehook.Client, caches []cachehook.Cache, tagged bool) func() {
		s := &suspension{tagged: tagged}
		for _, cache := range caches {
			s.caches = append(s.caches, coreOf(cache))
		}
		return client.(*Client).suspend(s)
	}
}

func coreOf(cache cachehook.Cache) *core { return cache.(interface{ coreOf() *core }).coreOf() }

func (c *Cache[K, V]) coreOf() *core { return c.core }

// suspension is a set of caches that are off, because this process does not receive their invalidations.
type suspension struct {
	caches []*core
	tagged bool // also all caches with tags
}

func (s *suspension) covers(cache *core) bool {
	return slices.Contains(s.caches, cache) || s.tagged && cache.Kind.Tagged
}

func (c *Client) suspend(s *suspension) (resume func()) {
	c.changeSuspensions(func() { c.suspensions = append(c.suspensions, s) })
	return func() {
		c.changeSuspensions(func() {
			c.suspensions = slices.DeleteFunc(c.suspensions, func(other *suspension) bool { return other == s })
		})
	}
}

func (c *Client) changeSuspensions(change func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	change()
	for _, cache := range c.caches {
		c.applySuspensionsLocked(cache)
	}
}

func (c *Client) applySuspensionsLocked(cache *core) {
	covered := slices.ContainsFunc(c.suspensions, func(s *suspension) bool { return s.covers(cache) })
	cache.Modes.SetSuspended(covered)
}
