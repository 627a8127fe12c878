// Package barrier marks a context whose cache reads must reflect every invalidation that was confirmed before a
// given time. Package lock sets that time when a lock is acquired. Package session sets it in the near future for
// a transaction that may not have sent its invalidations yet.
package barrier

import (
	"context"
	"sync/atomic"
	"time"
)

// Key is the context key of the time.
type Key struct{}

var used atomic.Bool

// With returns a context with a barrier at the given time, unless ctx has a later one.
func With(ctx context.Context, at time.Time) context.Context {
	if !used.Load() {
		used.Store(true)
	}
	if outer, ok := Of(ctx); ok && outer.After(at) {
		at = outer
	}
	return context.WithValue(ctx, Key{}, at)
}

// Used reports whether any context can have a barrier.
func Used() bool { return used.Load() }

// Of returns the barrier of ctx, if it has one.
func Of(ctx context.Context) (at time.Time, ok bool) {
	if used.Load() {
		at, ok = ctx.Value(Key{}).(time.Time)
	}
	return at, ok
}
