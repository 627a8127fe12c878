package engine

import (
	"context"
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
)

// This file has what package tables needs for the cache of a wrapped function.

// HideLoads keeps the loads of a new cache from counting for callstack.Loading.
func (e *Engine) HideLoads() { e.runner.HidesLoads.Store(true) }

// PeekTags applies the tag invalidations that Redis has confirmed. Unless the result is settled, the caller must make a
// consistent read instead.
func (e *Engine) PeekTags(ctx context.Context) (settled bool, err error) {
	return e.Client.Tags.Peek(ctx)
}

// CallUncached calls f in the caller's goroutine, as a load of key that counts toward Config.MaxLoads. The load is neither
// shared nor stored. An error means that f was not called.
func (e *Engine) CallUncached(ctx context.Context, key base.Key, f func(context.Context)) error {
	return e.runner.CallInSlot(ctx, key, f)
}

// Stored returns the valid entry of a key in the store and its age, or nil. It does not count as a request.
func (e *Engine) Stored(ctx context.Context, key base.Key) (row *base.Row, age time.Duration) {
	address, err := e.Keys.Locate(key)
	if err != nil {
		return nil, 0
	}
	found := e.Reader.Finder.ProbeUncounted(ctx, []base.Address{address})[0].Answer
	if found.Why != base.WhyHit {
		return nil, 0
	}
	return found.Row, e.Now().Sub(found.Loaded)
}
