package ratelimit

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// maxRefusals bounds the cache. When it is full, an arbitrary refusal is evicted.
	maxRefusals = 10_000
	// maxRefusal bounds how long a refusal is cached, since another process may reset the identity.
	maxRefusal = time.Second
)

// refusals caches recent denials, so that a flood from one identity does not reach Redis.
type refusals struct {
	resets atomic.Uint64 // counts resets; replies to calls sent before one are not cached
	used   atomic.Bool   // false only if byKey is empty; written under mu

	mu    sync.Mutex
	byKey map[refusalKey]refusal // guarded by mu
}

// refusalKey includes the first limit, so that calls with different limits do not evict each other.
type refusalKey struct {
	key   string
	first bucket
}

func (c *call) refusalKey() refusalKey { return refusalKey{c.key, c.buckets[0].group()} }

type refusal struct {
	cost      int64
	buckets   []bucket
	result    Result
	at, until time.Time
}

// answer sets a call's result if an identical call was recently denied.
func (m *refusals) answer(c *call, now time.Time) bool {
	if !m.used.Load() {
		return false
	}
	m.mu.Lock()
	r, ok := m.byKey[c.refusalKey()]
	m.mu.Unlock()
	if !ok || !now.Before(r.until) || c.cost != r.cost || !slices.Equal(c.buckets, r.buckets) {
		return false
	}
	passed := now.Sub(r.at)
	c.result = r.result
	c.result.Source = SourceMemory
	c.result.Limits = slices.Clone(r.result.Limits)
	for i := range c.result.Limits {
		s := &c.result.Limits[i]
		s.Limit = c.limits[i]
		for _, d := range []*time.Duration{&s.RetryAfter, &s.ResetAfter, &s.MoreAfter} {
			*d = max(0, *d-passed)
		}
	}
	c.result.decide()
	return true
}

// learn updates the cache with a decision from Redis. resets is the value of m.resets when the call was sent.
func (m *refusals) learn(c *call, now time.Time, resets uint64) {
	if c.result.Allowed && !m.used.Load() {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	defer func() { m.used.Store(len(m.byKey) > 0) }()
	switch {
	case c.peek, resets != m.resets.Load():
	case c.result.Allowed:
		delete(m.byKey, c.refusalKey()) // the charge makes the cached RetryAfter too short
	default:
		life := maxRefusal
		for _, s := range c.result.Limits {
			if s.MoreAfter > 0 { // the cached state is outdated after that
				life = min(life, s.MoreAfter)
			}
		}
		m.makeRoom(c.refusalKey())
		result := c.result
		result.Limits = slices.Clone(result.Limits) // the caller may modify its copy
		m.byKey[c.refusalKey()] = refusal{c.cost, c.buckets, result, now, now.Add(life)}
	}
}

func (m *refusals) forget(key string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.resets.Add(1)
	maps.DeleteFunc(m.byKey, func(k refusalKey, _ refusal) bool { return k.key == key })
}

// makeRoom evicts an arbitrary entry if key would not fit. m.mu must be held.
func (m *refusals) makeRoom(key refusalKey) {
	if _, known := m.byKey[key]; known || len(m.byKey) < maxRefusals {
		return
	}
	for other := range m.byKey {
		delete(m.byKey, other)
		return
	}
}
