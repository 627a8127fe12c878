package loading

import (
	"context"
	"time"

	"github.com/go-nearside/nearside/cache/internal/loadlimit"
	"github.com/go-nearside/nearside/cache/internal/mode"
)

// A loader may read other keys through a cache, and those reads may need loads too. To prevent a deadlock on the slots
// of Config.MaxLoads:
//
//   - a nested load runs in the slot of the enclosing one (shareSlot);
//   - a load that a slot holder waits for skips the queue (Runner.Prioritize);
//   - both stop waiting for another process's lease if that process may be waiting for this one
//     (Runner.MayBlockHolder).
//
// Loads that would wait for each other, or for themselves, are handled in deadlock.go.

// acquireSlot returns the function that frees the slot for a group's load. It is nil if the load has skipped the queue.
func (r *Runner) acquireSlot(ctx context.Context, g *Group) (release func(), err error) {
	limiter := r.Client.Limiter
	if release := g.takeSlot(); release != nil {
		return release, nil
	}
	if release := g.Outer.shareSlot(limiter); release != nil {
		return release, nil
	}

	acquired, err := limiter.Acquire(ctx, &g.priority)
	if err != nil || !acquired {
		return nil, err
	}
	return limiter.Release, nil
}

// holdSlot gives a scope the result of acquireSlot, which it keeps until leaveSlot is called.
func (s *Scope) holdSlot(limiter *loadlimit.Limiter, release func()) {
	s.limiter = limiter
	s.release = release
	s.slotUsers.Store(1)
}

// leaveSlot frees the slot of s once its last user has returned.
func (s *Scope) leaveSlot() {
	users := s.slotUsers.Add(-1)
	if users == 0 && s.release != nil {
		s.release()
	}
}

// slotHolder returns s or the load around it that holds a slot of the limiter, or nil. s may be nil.
func (s *Scope) slotHolder(limiter *loadlimit.Limiter) *Scope {
	for s != nil && s.limiter != limiter {
		s = s.outer
	}
	if s == nil || s.ended.Load() {
		return nil
	}
	return s
}

// shareSlot keeps the slot of an enclosing load until leave is called, because a nested loader that ignores its context
// outlives that load. It returns nil if there is no such slot. s may be nil.
func (s *Scope) shareSlot(limiter *loadlimit.Limiter) (leave func()) {
	holder := s.slotHolder(limiter)
	if holder == nil {
		return nil
	}
	for {
		users := holder.slotUsers.Load()
		if users == 0 {
			return nil
		}
		if holder.slotUsers.CompareAndSwap(users, users+1) {
			return holder.leaveSlot
		}
	}
}

// LoadsInTurn reports whether the loads of reads with ctx would have no slots of their own, and so must not overlap.
func LoadsInTurn(ctx context.Context) bool {
	return Enclosing(ctx) != nil || mode.Of(ctx).Bypasses()
}

// HoldsSlot reports whether a read from the scope s keeps a slot of this client busy while it waits.
func (r *Runner) HoldsSlot(s *Scope) bool { return s.slotHolder(r.Client.Limiter) != nil }

// Prioritize lets the load of a group skip the queue, if the caller that waits for it holds a slot.
func (r *Runner) Prioritize(g *Group, caller *Scope) {
	if r.HoldsSlot(caller) {
		r.NoteRecursion(caller)
		g.priority.Raise()
	}
}

// NoteRecursion records whether a read from the scope s comes from a load of the same cache.
func (r *Runner) NoteRecursion(s *Scope) {
	if r.recursive.Load() {
		return
	}
	for ; s != nil; s = s.outer {
		if s.runner == r {
			r.recursive.Store(true)
			return
		}
	}
}

// MayBlockHolder reports whether the holder of a lease may be waiting for a loader that has waited for that lease
// for the given time. It may need a load that is queued here for the loader's slot, or a key of the loader's batch. The
// time limit is for the cycles between caches, which no single process sees.
func (r *Runner) MayBlockHolder(waited time.Duration) bool {
	return r.Client.Limiter.Waiting() > 0 || r.recursive.Load() || waited >= r.History.HedgeDelay()
}
