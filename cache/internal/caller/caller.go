// Package caller tells a wrapped function of package tables what its caller is doing. A scope reaches the function through its
// context, and also through its goroutine, because many data layers pass no context. A call that finds no scope gets no cached
// result, so losing one costs only a query.
package caller

import (
	"context"
	"sync/atomic"
)

// Role is what the code in a scope does with the results of wrapped functions. Several roles form a set.
type Role uint8

const (
	Reader  Role = 1 << iota // a request or job that only reads
	Tracker                  // a loader whose entry depends on the results
	Writer                   // a request or job that may save them
	Loader                   // any other loader, an Update or a wrapped function, which may keep them
)

// Has reports whether a set has any of some roles.
func (r Role) Has(roles Role) bool { return r&roles != 0 }

// Scope is a request, a job or a load.
type Scope struct {
	Role Role
	// Calls collects the calls that are made for a wrapped function. It is inherited from the enclosing scope if it is nil.
	Calls any

	inherited Role         // Writer and Loader, if an enclosing scope has them
	writers   atomic.Int32 // the running writers directly inside it
	inner     atomic.Int32 // the scopes directly inside it that are running, or have left a goroutine that may write
	ended     atomic.Bool
}

// Key is the context key of a *Scope.
type Key struct{}

var enabled atomic.Bool

// Enable must precede the first scope that matters. Until then, Run only calls its function.
func Enable() { enabled.Store(true) }

// Run calls f in a new scope, which ends when f returns, also for the goroutines that f has started.
func Run(ctx context.Context, role Role, f func(context.Context)) { RunFor(ctx, role, nil, f) }

// RunFor is Run for a scope with its own Calls.
func RunFor(ctx context.Context, role Role, calls any, f func(context.Context)) {
	if !enabled.Load() {
		f(ctx)
		return
	}
	outer := Of(ctx)
	s := &Scope{Role: role, Calls: calls, inherited: outer.Roles() & (Writer | Loader)}
	if calls == nil {
		s.Calls = outer.Calls()
	}
	outer.ofContext.enter(s)
	outer.ofGoroutine.enter(s)
	defer outer.ofContext.leave(s)
	defer outer.ofGoroutine.leave(s)
	defer s.ended.Store(true)
	unmark := markGoroutine(s)
	defer unmark()
	f(context.WithValue(ctx, Key{}, s))
}

// enter records that another scope begins inside s, which may be nil.
func (s *Scope) enter(other *Scope) {
	if s == nil {
		return
	}
	s.inner.Add(1)
	if other.Role == Writer { // a worker that s has started may do its work
		s.writers.Add(1)
	}
}

// leave records the end of that scope. The goroutines of a writer can outlive it, and so its mark.
func (s *Scope) leave(other *Scope) {
	switch {
	case s == nil:
	case other.Role == Writer:
		s.writers.Add(-1)
	case other.inner.Load() == 0:
		s.inner.Add(-1)
	}
}

// roles returns the roles of a scope, which may be nil. Only those that allow cached results end with it.
func (s *Scope) roles() Role {
	if s == nil {
		return 0
	}
	all := s.Role | s.inherited
	if s.ended.Load() || s.writers.Load() > 0 {
		all &^= Reader | Tracker
	}
	return all
}

// Caller has the innermost scopes of a call. Either may be nil.
type Caller struct{ ofContext, ofGoroutine *Scope }

// Of returns the scopes of a call with ctx in the current goroutine.
func Of(ctx context.Context) Caller {
	s, _ := ctx.Value(Key{}).(*Scope)
	return Caller{ofContext: s, ofGoroutine: scopeOfGoroutine()}
}

// Roles returns all roles of the caller. A Tracker that has not passed its context counts as a Loader.
func (c Caller) Roles() Role {
	passed, own := c.ofContext.roles(), c.ofGoroutine.roles()
	if own.Has(Tracker) && !passed.Has(Tracker) {
		own = own&^Tracker | Loader
	}
	mayHaveLostMark := c.ofGoroutine == nil && c.ofContext != nil && c.ofContext.inner.Load() > 0
	if mayHaveLostMark { // of an inner scope, whose code has captured this context
		passed &^= Reader | Tracker
	}
	return passed | own
}

// Calls returns Scope.Calls of the caller, or nil.
func (c Caller) Calls() any {
	for _, s := range [...]*Scope{c.ofGoroutine, c.ofContext} {
		if s != nil && s.Calls != nil {
			return s.Calls
		}
	}
	return nil
}
