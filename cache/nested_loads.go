package cache

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/go-nearside/nearside/cache/internal/loadlimit"
	"github.com/go-nearside/nearside/cache/internal/mode"
)

// A loader may read other keys through a cache, and those reads may need loads too. To prevent a
// deadlock on the slots of Config.MaxLoads:
//
//   - a nested load runs in the slot of the enclosing one (holdsSlot);
//   - a load that a slot holder waits for skips the queue (joinedFrom);
//   - neither waits for another process's lease, because that process may be waiting for this one.
//
// Loads that would wait for each other, or for themselves, are handled in deadlock.go.

type enclosingKey struct{}

// loadScope is the context of one loader call.
type loadScope struct {
	context.Context
	cache   member
	keys    any                // the []K being loaded
	limiter *loadlimit.Limiter // whose slot the load holds; nil under Bypass
	group   *loadGroup         // that other callers may wait for; nil if the load is not shared
	outer   *loadScope
	mode    *mode.Mode // nil under Bypass, which keeps the mode of the caller
	recent  bool       // the result of RecentlyInvalidated
	inTx    bool       // the load was started inside InTx

	askedRecent    atomic.Bool
	ended          atomic.Bool
	nestedNotFound atomic.Bool // a read by the loader returned ErrNotFound
	separate       sync.Map    // answers by separateKey; see loadSeparately
}

// Value answers this package's own keys without consulting the caller's context.
func (s *loadScope) Value(key any) any {
	switch {
	case key == enclosingKey{}:
		return s
	case key == mode.Key{} && s.mode != nil:
		return s.mode
	}
	return s.Context.Value(key)
}

// enclosingLoad returns the innermost load that ctx derives from, or nil.
func enclosingLoad(ctx context.Context) *loadScope {
	s, _ := ctx.Value(enclosingKey{}).(*loadScope)
	return s
}

// holdsSlot reports whether s or a load around it holds a slot of the limiter. s may be nil.
func (s *loadScope) holdsSlot(limiter *loadlimit.Limiter) bool {
	for ; s != nil; s = s.outer {
		if s.limiter == limiter {
			return !s.ended.Load()
		}
	}
	return false
}

// isLoading reports whether s or a load around it is loading key, and whether one of them loads nothing else.
func (c *Cache[K, V]) isLoading(s *loadScope, key K) (loading, alone bool) {
	for ; s != nil && !alone; s = s.outer {
		if s.cache == member(c) && !s.ended.Load() && slices.Contains(s.keys.([]K), key) {
			loading, alone = true, len(s.keys.([]K)) == 1
		}
	}
	return loading, alone
}

// refuseNested leaves the keys that an enclosing load is loading to loadSeparately, because loading them as a
// batch could recurse forever. It returns the others in the same slice.
func (c *Cache[K, V]) refuseNested(l *loadGroup, attempts []*attempt[K, V]) (others []*attempt[K, V]) {
	if l.outer == nil {
		return attempts
	}
	var nested []*attempt[K, V]
	others = attempts[:0]
	for _, a := range attempts {
		if loading, _ := c.isLoading(l.outer, a.key); loading {
			nested = append(nested, a)
		} else {
			others = append(others, a)
		}
	}
	c.failAll(flightsOf(nested), errWouldDeadlock)
	c.redis.AbandonLeases(l.ctx, c.granted(nested))
	return others
}

// joinedFrom records that a call with ctx is waiting for the load.
func (l *loadGroup) joinedFrom(ctx context.Context, limiter *loadlimit.Limiter) {
	if enclosingLoad(ctx).holdsSlot(limiter) {
		l.priority.Raise()
	}
}
