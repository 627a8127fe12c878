package loading

import (
	"context"
	"errors"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/internal/detach"
)

// Refreshes and audits run without a caller's context. Hooks.BackgroundContext can supply its values.

var errNilContext = errors.New("Hooks.BackgroundContext returned nil")

// backgroundLoader returns Runner.Background.
func backgroundLoader(c *base.Cache, own Loader) Loader {
	if own == nil || c.Values.BackgroundContext == nil {
		return own
	}
	return &keyContextLoader{own: own, contextOf: c.Values.BackgroundContext}
}

// keyContextLoader loads each key with its context from Hooks.BackgroundContext.
type keyContextLoader struct {
	own       Loader
	contextOf func(context.Context, base.Key) context.Context
}

func (l *keyContextLoader) Load(ctx context.Context, keys []base.Key) Loaded {
	if len(keys) > 1 {
		return loadEach(ctx, keys, func(ctx context.Context, key base.Key) Loaded { return l.Load(ctx, []base.Key{key}) })
	}
	values := l.contextOf(ctx, keys[0])
	if values == nil {
		return Loaded{Err: errNilContext}
	}
	return l.own.Load(detach.WithValues(ctx, values), keys)
}

// LacksContext reports whether s is part of a background load without Hooks.BackgroundContext.
func (s *Scope) LacksContext() bool {
	for ; s != nil; s = s.outer {
		if s.group.inBackground() && s.runner.Kind.LoadsInBackground { // otherwise it has the context of a Fetch
			return s.runner.Values.BackgroundContext == nil
		}
	}
	return false
}
