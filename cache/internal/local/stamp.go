package local

import "sync/atomic"

// Stamp holds the generations of a key and of its cache when a read or write began. If one has advanced since,
// the key was invalidated or an invalidation may have been missed.
type Stamp struct {
	Key, Cache uint32
}

// Covers reports whether work that began at s reflects every invalidation that a caller with the other stamp has seen.
func (s Stamp) Covers(other Stamp) bool {
	return s.Cache == other.Cache && int32(s.Key-other.Key) >= 0
}

// CacheGeneration counts the events that affect all local entries of a cache.
type CacheGeneration struct {
	now   atomic.Uint32
	floor atomic.Uint32 // earlier generations were invalidated, and are not even served stale
}

// Now returns the current generation.
func (g *CacheGeneration) Now() uint32 { return g.now.Load() }

// InvalidatedSince reports whether the whole cache was invalidated after a generation began.
func (g *CacheGeneration) InvalidatedSince(since uint32) bool { return int32(since-g.floor.Load()) < 0 }

// SetUnverified records that an invalidation may have been missed.
func (g *CacheGeneration) SetUnverified() { g.now.Add(1) }

// Invalidate invalidates all entries. Calls must not overlap.
func (g *CacheGeneration) Invalidate() {
	g.floor.Store(g.now.Load() + 1)
	g.now.Add(1)
}

// Stamps takes the stamps of a cache and compares them with the current generations.
type Stamps struct {
	Keys *Generations // shared by all caches of the client
	All  *CacheGeneration
}

// Now returns the stamp for work that begins now.
func (t Stamps) Now(hash uint64) Stamp { return Stamp{t.Keys.Current(hash), t.All.Now()} }

// Fresh reports whether nothing was invalidated since a stamp, and nothing can have been missed.
func (t Stamps) Fresh(s Stamp, hash uint64) bool { return s == t.Now(hash) }

// Invalidated reports whether the key or the whole cache was invalidated since a stamp.
func (t Stamps) Invalidated(s Stamp, hash uint64) bool {
	return s.Key != t.Keys.Current(hash) || t.All.InvalidatedSince(s.Cache)
}
