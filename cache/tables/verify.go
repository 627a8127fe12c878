package tables

import (
	"context"
	"reflect"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/internal/deepcopy"
)

// This file has what cachetest.Verify needs to repeat the calls of a function without their callers.

func (a *audits) CanReload(key base.Key) bool { return a.f.canRepeat(*key.(*call)) }

func (a *audits) Unreadable(cached, loaded *base.Row) func(reflect.Value) bool {
	return skippedInEither(entryOf(cached), entryOf(loaded))
}

// reload is the loader of a function's cache. Callers bring their own.
func (f *function) reload(ctx context.Context, key call) (deepcopy.Source, error) {
	entry, out, _ := f.load(ctx, key, copyAll(key.values))
	if f.findsNoRow(out) {
		return entry, cache.ErrNotFound
	}
	return entry, errorOf(out)
}
