// Package caller tells a wrapped function of package tables what its caller is doing. A scope reaches the function through its
// context, and also through its goroutine, because many data layers pass no context. A call that finds no scope gets no cached
// result, so losing one costs only a query.
package caller

import (
	"context"
	"slices"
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
	around    []*Scope     // of a reader; see Caller.scopes
	writers   atomic.Int32 // the running writers inside it
	keepers   atomic.Int32 // the running loaders inside it, and all writers, whose goroutines can outlive their marks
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
	around := outer.scopes()
	if role == Reader {
		s.around = around
	}
	if calls == nil {
		s.Calls = outer.Calls()
	}
	for _, o := range around {
		o.enter(role)
		defer o.leave(role)
	}
	defer s.ended.Store(true)
	unmark := markGoroutine(s)
	defer unmark()
	f(context.WithValue(ctx, Key{}, s))
}

// enter records that a scope with a role begins inside s.
func (s *Scope) enter(role Role) {
	if role != Reader {
		s.keepers.Add(1)
	}
	if role == Writer { // a worker that s has started may do its work
		s.writers.Add(1)
	}
}

// leave records its end.
func (s *Scope) leave(role Role) {
	switch role {
	case Writer:
		s.writers.Add(-1)
	case Loader, Tracker:
		s.keepers.Add(-1)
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
	mayHaveLostMark := c.ofGoroutine == nil && c.ofContext != nil && c.ofContext.keepers.Load() > 0
	if mayHaveLostMark { // of an inner scope, whose code has captured this context
		passed = passed&^(Reader|Tracker) | Loader
	}
	return passed | own
}

// scopes returns the running scopes of the caller. It includes those around a reader, which does not count in them itself.
func (c Caller) scopes() (running []*Scope) {
	add := func(s *Scope) {
		if !s.ended.Load() && !slices.Contains(running, s) {
			running = append(running, s)
		}
	}
	for _, s := range [...]*Scope{c.ofGoroutine, c.ofContext} {
		if s == nil {
			continue
		}
		add(s)
		for _, outer := range s.around {
			add(outer)
		}
	}
	return running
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
