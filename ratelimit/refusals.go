package ratelimit

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// maxIdentities bounds what this process remembers. When that is full, some other identity is
	// forgotten.
	maxIdentities = 10_000
	// maxRefusal is how long a refusal is remembered, since another process may reset the identity.
	maxRefusal = time.Second
)

// refusals are what Redis has just refused. So a flood from one identity costs Redis nothing.
type refusals struct {
	resets atomic.Uint64 // what was asked before a reset says nothing after it
	used   atomic.Bool   // false only if byKey is empty; written under mu

	mu    sync.Mutex
	byKey map[refusalKey]refusal // guarded by mu
}

// refusalKey is an identity and the first of its limits: one kind of call says nothing of another.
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

// answer answers a call if Redis has just refused the same.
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
	c.result.Source, c.result.Limits = SourceMemory, slices.Clone(r.result.Limits)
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

// learn records what Redis has decided on a call that was made after so many resets.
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
		delete(m.byKey, c.refusalKey()) // what was refused before is refused for longer now
	default:
		life := maxRefusal
		for _, s := range c.result.Limits {
			if s.MoreAfter > 0 { // from then on the states are others
				life = min(life, s.MoreAfter)
			}
		}
		makeRoom(m.byKey, c.refusalKey())
		result := c.result
		result.Limits = slices.Clone(result.Limits) // the caller may change its own
		m.byKey[c.refusalKey()] = refusal{c.cost, c.buckets, result, now, now.Add(life)}
	}
}

func (m *refusals) forget(key string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.resets.Add(1)
	maps.DeleteFunc(m.byKey, func(k refusalKey, _ refusal) bool { return k.key == key })
}

// makeRoom forgets some identity if a further one does not fit.
func makeRoom[K comparable, V any](byKey map[K]V, key K) {
	if _, known := byKey[key]; known || len(byKey) < maxIdentities {
		return
	}
	for other := range byKey {
		delete(byKey, other)
		return
	}
}
