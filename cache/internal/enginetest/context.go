package enginetest

import (
	"context"

	"github.com/go-nearside/nearside/cache/internal/mode"
)

// Consistent returns a context like cache.Consistent does.
func Consistent(ctx context.Context) context.Context {
	return mode.With(ctx, func(m *mode.Mode) { m.Consistent = true })
}

// Bypass returns a context like cache.Bypass does.
func Bypass(ctx context.Context) context.Context {
	return mode.With(ctx, func(m *mode.Mode) { m.Bypass = true })
}

// InTx returns the context of an open transaction.
func InTx(ctx context.Context) context.Context {
	return mode.With(ctx, func(m *mode.Mode) { m.Tx = &mode.Tx{Before: ctx} })
}

// InSession returns a context with a session that has not written anything.
func InSession(ctx context.Context) (context.Context, *mode.Session) {
	session := new(mode.Session)
	return mode.With(ctx, func(m *mode.Mode) { m.Session = session }), session
}

// Canceled returns a context that is already canceled.
func Canceled(ctx context.Context) context.Context {
	ctx, cancel := context.WithCancel(ctx)
	cancel()
	return ctx
}
