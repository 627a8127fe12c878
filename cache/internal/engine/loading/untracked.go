package loading

import (
	"context"
	"sync/atomic"

	"github.com/go-nearside/nearside/cache/internal/callstack"
	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/mode"
)

// updateKey is the context key of an *Update.
type updateKey struct{}

// Update marks the function of an Update. Unlike a mode, it reaches the loaders below that function.
type Update struct {
	cache *base.Cache
	outer *Scope // the load that has called it, or nil
	ended atomic.Bool
}

// BeginUpdate returns the context for the function of an Update of c.
func BeginUpdate(ctx context.Context, c *base.Cache) (context.Context, *Update) {
	u := &Update{cache: c, outer: Enclosing(ctx)}
	return context.WithValue(ctx, updateKey{}, u), u
}

// End records that the function has returned.
func (u *Update) End() { u.ended.Store(true) }

// UntrackedCache returns a cache that may store what is read with ctx without tracking it as a dependency, or nil. That is the
// cache of an enclosing Update or load that is still running.
func UntrackedCache(ctx context.Context) *base.Cache {
	if u, ok := ctx.Value(updateKey{}).(*Update); ok && !u.ended.Load() {
		return u.cache
	}
	excluded := mode.Of(ctx).Excluded
	for s := Enclosing(ctx); s != nil; s = s.outer {
		running := s.runner != nil && !s.ended.Load()
		if running && (excluded || !s.runner.Kind.Tracked) {
			return s.runner.Cache
		}
	}
	return nil
}

// TrackingCache returns the cache whose loader is reading with ctx and tracks that, or nil. It is nil within an Update that
// this loader has called.
func TrackingCache(ctx context.Context) *base.Cache {
	if RecorderOf(ctx) == nil {
		return nil
	}
	s := Enclosing(ctx)
	if u, ok := ctx.Value(updateKey{}).(*Update); ok && u.outer == s {
		return nil
	}
	return s.outer.runner.Cache
}

// UntrackedReader is like UntrackedCache, but also recognizes a loader or an Update that has not passed its context, by its
// stack. Its cache is then unknown.
func UntrackedReader(ctx context.Context) (reader *base.Cache, found bool) {
	if reader := UntrackedCache(ctx); reader != nil {
		return reader, true
	}
	mayLackContext := Enclosing(ctx) == nil && callstack.Loading()
	return nil, mayLackContext && callstack.Find().Load
}
