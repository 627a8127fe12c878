// Package detach separates background work from the context of the call that started it.
//
// context.WithoutCancel is not enough, because it forwards every Value call to its parent. Web
// frameworks such as gin and fasthttp reuse their context objects once the handler returns, so a
// later lookup is a data race and may return another request's value.
package detach

import (
	"context"
	"sync"

	"go.opentelemetry.io/otel/trace"
)

// Trace returns a context that carries only the current span of ctx.
func Trace(ctx context.Context) context.Context {
	span := trace.SpanFromContext(ctx)
	if !span.SpanContext().IsValid() {
		return context.Background()
	}
	return trace.ContextWithSpan(context.Background(), span)
}

// Borrowed is a context that is never canceled. It has the values of a caller's context until
// Release, and only the caller's span afterwards.
type Borrowed struct {
	context.Context

	mu     sync.RWMutex
	caller context.Context // guarded by mu; nil after Release
}

// Borrow returns a context for background work. Release it before returning to the owner of ctx.
func Borrow(ctx context.Context) *Borrowed {
	return &Borrowed{Context: Trace(ctx), caller: context.WithoutCancel(ctx)}
}

// Value implements context.Context.
func (b *Borrowed) Value(key any) any {
	b.mu.RLock()
	defer b.mu.RUnlock()
	if b.caller != nil {
		return b.caller.Value(key)
	}
	return b.Context.Value(key)
}

// Release waits for lookups in progress and drops the caller's context. It does nothing if b is nil.
func (b *Borrowed) Release() {
	if b == nil {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.caller = nil
}

// WithValues returns ctx extended by the values of caller. It is only for application code, such as
// a loader, that is documented to see those values.
func WithValues(ctx, caller context.Context) context.Context { return &withValues{ctx, caller, nil} }

// Retain is WithValues for a ctx that derives from b, which has borrowed the values of caller. It searches caller
// only after Release, because searching it twice would take exponential time in nested calls.
func (b *Borrowed) Retain(ctx, caller context.Context) context.Context {
	return &withValues{ctx, caller, b}
}

type withValues struct {
	context.Context
	caller   context.Context
	borrowed *Borrowed // may be nil
}

func (c *withValues) Value(key any) any {
	if v := c.Context.Value(key); v != nil || c.borrowed != nil && !c.borrowed.released() {
		return v
	}
	return c.caller.Value(key)
}

func (b *Borrowed) released() bool {
	b.mu.RLock()
	defer b.mu.RUnlock()
	return b.caller == nil
}
