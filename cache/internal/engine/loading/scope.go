package loading

import (
	"context"
	"fmt"
	"reflect"
	"sync"
	"sync/atomic"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/tracking"
	"github.com/go-nearside/nearside/cache/internal/loadlimit"
	"github.com/go-nearside/nearside/cache/internal/lookups"
	"github.com/go-nearside/nearside/cache/internal/mode"
	"github.com/go-nearside/nearside/internal/option"
	"github.com/go-nearside/nearside/internal/servertime"
)

// ScopeKey is the context key of the innermost load.
type ScopeKey struct{}

// Scope is the context of one loader call. Through it, the loader's own reads find the loads around them. The exported
// methods that are not those of a context accept a nil Scope, which stands for a caller that is not a loader.
type Scope struct {
	context.Context
	runner     *Runner
	keys       []base.Key
	group      *Group // that other callers may wait for; nil if the load is not shared
	outer      *Scope
	depth      int         // the number of loader calls around it
	mode       *mode.Mode  // nil if the load is not shared, which keeps the mode of the caller
	recent     bool        // the result of RecentlyInvalidated
	repeats    bool        // its keys have already been counted as requests
	inTx       bool        // the load was started inside InTx
	sequential bool        // its context has a transaction, which runs one query at a time
	lookups    lookups.Log // unused without a runner

	// reads is set in the scope of one key of a load with tracked dependencies, which has no runner, keys or group.
	reads *tracking.Recorder

	// These fields are for slots.go.
	limiter   *loadlimit.Limiter // whose slot the load holds; nil if it has none
	release   func()             // frees its slot, or its share of an outer one; nil if it skipped the queue
	slotUsers atomic.Int32       // its loader, and the nested ones that are still running

	lagLimit       servertime.Atomic[servertime.Client] // the earliest among the entries that the loader has read, or 0
	askedRecent    atomic.Bool
	ended          atomic.Bool
	foundTx        atomic.Bool // the loader has found a transaction, and so may hold a turn
	nestedNotFound atomic.Bool // a read by the loader returned ErrNotFound
	remembered     sync.Map    // see Remember
	values         sync.Map    // of the context, by key; see Value
}

// MaxDepth is the deepest nesting of loads. Each load checks those around it for a cycle, so their cost grows with it.
const MaxDepth = 2000

var errTooDeep = option.Refuse("the nesting of loads", fmt.Sprintf("deeper than %d levels", MaxDepth), "read a long chain of rows in a loop, or with one query")

// shallowDepth is the nesting up to which searching the enclosing contexts is cheaper than remembering their values.
const shallowDepth = 8

// Value answers the library's own keys without consulting the caller's context, and logs the other lookups.
func (s *Scope) Value(key any) any {
	switch {
	case key == ScopeKey{}:
		return s
	case key == mode.Key{} && s.mode != nil:
		return s.mode
	}
	value := s.valueOfCaller(key)
	if s.runner != nil {
		s.lookups.Note(key, value)
	}
	if lookups.IsTransaction(value) {
		s.foundTx.Store(true)
	}
	return value
}

// valueOfCaller remembers the answers in a deeply nested load, because each would otherwise pass through the contexts of all
// enclosing loads.
func (s *Scope) valueOfCaller(key any) any {
	if s.depth <= shallowDepth || !reflect.ValueOf(key).Comparable() {
		return s.Context.Value(key)
	}
	value, known := s.values.Load(key)
	if !known {
		value = s.Context.Value(key)
		s.values.Store(key, value)
	}
	return value
}

// Enclosing returns the innermost load that ctx derives from, or nil.
func Enclosing(ctx context.Context) *Scope {
	s, _ := ctx.Value(ScopeKey{}).(*Scope)
	return s
}

// annotate adds what the loader has told its scope to the result.
func (s *Scope) annotate(out Loaded) Loaded {
	out.AskedRecent = s.askedRecent.Load()
	if out.reads == nil {
		out.lagLimit = s.lagLimit.Load()
	}
	return out
}

// RecorderOf returns the recorder for a read with ctx, or nil if the read is not a dependency of a load.
func RecorderOf(ctx context.Context) *tracking.Recorder {
	if !mode.Of(ctx).Tracked {
		return nil
	}
	if s := Enclosing(ctx); s != nil {
		return s.reads
	}
	return nil
}

// RecentlyInvalidated implements cache.RecentlyInvalidated.
func RecentlyInvalidated(ctx context.Context) bool {
	if mode.Of(ctx).Bypasses() {
		return true
	}
	s := Enclosing(ctx)
	if s == nil {
		return false
	}
	s.askedRecent.Store(true)
	return s.recent
}

// SetNestedNotFound records, if ctx belongs to a loader, whether an ErrNotFound from that loader may concern a row
// of another cache.
func SetNestedNotFound(ctx context.Context, nested bool) {
	if s := Enclosing(ctx); s != nil {
		s.nestedNotFound.Store(nested)
	}
}

// InheritLagLimit passes the lag limit of an inner entry to the load that has read it. A load that is not shared is
// part of the one around it, which therefore gets the limit too.
func (s *Scope) InheritLagLimit(limit servertime.Client) {
	for ; s != nil; s = s.outer {
		s.lowerLagLimit(limit)
		if s.isShared() {
			return
		}
	}
}

func (s *Scope) lowerLagLimit(limit servertime.Client) {
	for {
		old := s.lagLimit.Load()
		lowest := base.Earlier(old, limit)
		if lowest == old || s.lagLimit.CompareAndSwap(old, lowest) {
			return
		}
	}
}

// isShared reports whether s is the scope of a shared load, or of one of its keys.
func (s *Scope) isShared() bool {
	if s.reads != nil {
		return s.outer.group != nil
	}
	return s.group != nil
}

// InAudit reports whether s or a load around it belongs to an audit. The reads of such a load take no further slots,
// and are not audited, which could continue forever.
func (s *Scope) InAudit() bool {
	for ; s != nil; s = s.outer {
		if s.repeats && s.group.inBackground() {
			return true
		}
	}
	return false
}
