package engine

import (
	"context"
	"fmt"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearside/nearside/cache/internal/loadlimit"
	"github.com/go-nearside/nearside/cache/internal/mode"
	"github.com/go-nearside/nearside/internal/option"
)

// A loader may read other keys through a cache, and those reads may need loads too. To prevent a
// deadlock on the slots of Config.MaxLoads:
//
//   - a nested load runs in the slot of the enclosing one (shareSlot);
//   - a load that a slot holder waits for skips the queue (awaitedFrom);
//   - both stop waiting for another process's lease if that process may be waiting for this one (mayBlockHolder).
//
// Loads that would wait for each other, or for themselves, are handled in deadlock.go.

// ScopeKey is the context key of the innermost load.
type ScopeKey struct{}

// loadScope is the context of one loader call.
type loadScope struct {
	context.Context
	engine  *Engine
	keys    []Key
	limiter *loadlimit.Limiter // whose slot the load holds; nil under Bypass
	group   *loadGroup         // that other callers may wait for; nil if the load is not shared
	outer   *loadScope
	depth   int        // the number of loader calls around it
	mode    *mode.Mode // nil under Bypass, which keeps the mode of the caller
	recent  bool       // the result of RecentlyInvalidated
	repeats bool       // its keys have already been counted as requests
	inTx    bool       // the load was started inside InTx
	reads   *recorder  // set in the scope of one key of a load with tracked dependencies, which has no engine or group

	release   func()       // frees its slot, or its share of an outer one; nil if it skipped the queue
	slotUsers atomic.Int32 // its loader, and the nested ones that are still running

	expires        atomic.Int64 // the earliest lag limit of the entries that the loader has read, or 0
	askedRecent    atomic.Bool
	ended          atomic.Bool
	nestedNotFound atomic.Bool // a read by the loader returned ErrNotFound
	separate       sync.Map    // answers by separateKey; see loadSeparately
	values         sync.Map    // of the context, by key; see Value
}

// MaxDepth is the deepest nesting of loads. Each load checks those around it for a cycle, so their cost grows with it.
const MaxDepth = 2000

var errTooDeep = option.Refuse("the nesting of loads", fmt.Sprintf("deeper than %d levels", MaxDepth), "read a long chain of rows in a loop, or with one query")

// shallowDepth is the nesting up to which searching the enclosing contexts is cheaper than remembering their values.
const shallowDepth = 8

// Value answers this package's own keys without consulting the caller's context. A deeply nested load remembers the
// other answers, because each would otherwise pass through the contexts of all enclosing loads.
func (s *loadScope) Value(key any) any {
	switch {
	case key == ScopeKey{}:
		return s
	case key == mode.Key{} && s.mode != nil:
		return s.mode
	case s.depth <= shallowDepth || !reflect.ValueOf(key).Comparable():
		return s.Context.Value(key)
	}
	value, known := s.values.Load(key)
	if !known {
		value = s.Context.Value(key)
		s.values.Store(key, value)
	}
	return value
}

// enclosingLoad returns the innermost load that ctx derives from, or nil.
func enclosingLoad(ctx context.Context) *loadScope {
	s, _ := ctx.Value(ScopeKey{}).(*loadScope)
	return s
}

// LoadsInTurn reports whether the loads of reads with ctx would have no slots of their own, and so must not overlap.
func LoadsInTurn(ctx context.Context) bool {
	return enclosingLoad(ctx) != nil || mode.Of(ctx).Bypasses()
}

// slotHolder returns s or the load around it that holds a slot of the limiter, or nil. s may be nil.
func (s *loadScope) slotHolder(limiter *loadlimit.Limiter) *loadScope {
	for s != nil && s.limiter != limiter {
		s = s.outer
	}
	if s == nil || s.ended.Load() {
		return nil
	}
	return s
}

func (s *loadScope) holdsSlot(limiter *loadlimit.Limiter) bool { return s.slotHolder(limiter) != nil }

// shareSlot keeps the slot of an enclosing load until leave is called, because a nested loader that ignores its context
// outlives that load. It returns nil if there is no such slot.
func (s *loadScope) shareSlot(limiter *loadlimit.Limiter) (leave func()) {
	if s = s.slotHolder(limiter); s != nil {
		for n := s.slotUsers.Load(); n > 0; n = s.slotUsers.Load() {
			if s.slotUsers.CompareAndSwap(n, n+1) {
				return s.leaveSlot
			}
		}
	}
	return nil
}

// leaveSlot frees the slot of s once its last user has returned.
func (s *loadScope) leaveSlot() {
	if s.slotUsers.Add(-1) == 0 && s.release != nil {
		s.release()
	}
}

// isLoading reports whether s or a load around it is loading key, and whether one of them loads nothing else.
func (e *Engine) isLoading(s *loadScope, key Key) (loading, alone bool) {
	for ; s != nil && !alone; s = s.outer {
		if s.engine == e && !s.ended.Load() && slices.ContainsFunc(s.keys, func(other Key) bool { return e.keys.Equal(key, other) }) {
			loading, alone = true, len(s.keys) == 1
		}
	}
	return loading, alone
}

// awaitedFrom records that a call with ctx is waiting for a group.
func (e *Engine) awaitedFrom(ctx context.Context, g *loadGroup) {
	if s := enclosingLoad(ctx); s.holdsSlot(e.rt.Limiter) {
		e.noteRecursion(s)
		g.priority.Raise()
	}
}

// noteRecursion records whether a read with the scope s comes from a load of the same cache.
func (e *Engine) noteRecursion(s *loadScope) {
	for ; s != nil && !e.recursive.Load(); s = s.outer {
		if s.engine == e {
			e.recursive.Store(true)
		}
	}
}

// mayBlockHolder reports whether the holder of a lease may be waiting for a loader that has waited for that lease
// for the given time. It may need a load that is queued here for the loader's slot, or a key of the loader's batch. The
// time limit is for the cycles between caches, which no single process sees.
func (e *Engine) mayBlockHolder(waited time.Duration) bool {
	return e.rt.Limiter.Waiting() > 0 || e.recursive.Load() || waited >= e.loads.hedgeDelay()
}

// SetNestedNotFound records, if ctx belongs to a loader, whether an ErrNotFound from that loader may concern a row
// of another cache.
func SetNestedNotFound(ctx context.Context, nested bool) {
	if scope := enclosingLoad(ctx); scope != nil {
		scope.nestedNotFound.Store(nested)
	}
}
