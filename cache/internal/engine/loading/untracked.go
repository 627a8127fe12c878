package loading

import (
	"context"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
)

// updateKey is the context key of the *base.Cache whose Update has called a function.
type updateKey struct{}

// ForUpdate returns the context for the function of an Update of c. Unlike a mode, its mark reaches the loaders below it.
func ForUpdate(ctx context.Context, c *base.Cache) context.Context {
	return context.WithValue(ctx, updateKey{}, c)
}

// UntrackedCache returns a cache that may store what is read with ctx without tracking it as a dependency, or nil. That is the
// cache of an enclosing Update or of an enclosing load.
func UntrackedCache(ctx context.Context) *base.Cache {
	if updated, ok := ctx.Value(updateKey{}).(*base.Cache); ok {
		return updated
	}
	for s := Enclosing(ctx); s != nil; s = s.outer {
		if s.runner != nil && !s.runner.Kind.Tracked {
			return s.runner.Cache
		}
	}
	return nil
}
