package cache

import (
	"context"
	"sync"

	"go.opentelemetry.io/otel/trace"

	"github.com/go-nearside/nearside/cache/internal/caller"
	"github.com/go-nearside/nearside/cache/internal/engine/loading"
	"github.com/go-nearside/nearside/cache/internal/mode"
	"github.com/go-nearside/nearside/internal/barrier"
	"github.com/go-nearside/nearside/internal/detach"
)

// InTx returns a context for a database transaction, and a function to call after its commit or
// rollback:
//
//	ctx, finish := cache.InTx(ctx)
//	defer func() {
//		if err := finish(); err != nil {
//			log.Print(err)
//		}
//	}()
//
// Until then, reads behave as under [Bypass]; see [OutsideTx] for exceptions. Invalidations are
// collected, and Set, SetMany and Update count as invalidations, so no uncommitted row is stored. More
// than 100,000 keys of one cache become an InvalidateAll, and as many tags an InvalidateAllTags.
//
// An authoritative cache is not part of the transaction. It reads, stores and invalidates immediately, and
// a rollback does not undo that.
//
// finish sends the invalidations, even if ctx is canceled. Its errors are those of Invalidate, and
// further calls return the same result. Afterwards, calls with the context take effect immediately.
// A nested scope sends its invalidations when it finishes, and the outer scope sends them again.
func InTx(ctx context.Context) (_ context.Context, finish func() error) {
	outer := mode.Of(ctx)
	tx := &mode.Tx{Before: ctx}
	if outer.Tx.Open() {
		tx.Outer = outer.Tx
		tx.Before = outer.Tx.Before
	}
	background := mode.With(detach.Trace(ctx), func(m *mode.Mode) { m.Session = outer.Session })
	return mode.With(ctx, func(m *mode.Mode) { m.Tx, m.OutsideTx = tx, false }), sync.OnceValue(func() error { return tx.Finish(background) })
}

// OutsideTx returns a context whose reads use the cache normally although ctx is inside [InTx]. Use it for
// data that the transaction does not change, such as settings. Otherwise each such read calls the loader,
// and transactions that hold all connections of a pool deadlock if that loader needs another one.
//
// The context has the deadline, cancellation and span of ctx, but only the values from before the outermost
// InTx, so a loader cannot find the transaction there and cache uncommitted rows. Writes and invalidations
// still wait for finish. Outside InTx, it returns ctx.
func OutsideTx(ctx context.Context) context.Context {
	tx := mode.Of(ctx).Tx
	if !tx.Open() {
		return ctx
	}
	outside := trace.ContextWithSpan(&beforeTx{ctx, context.WithoutCancel(tx.Before)}, trace.SpanFromContext(ctx))
	return mode.With(outside, func(m *mode.Mode) { m.OutsideTx = true })
}

// beforeTx is a context whose values, except those of this package, come from another one.
type beforeTx struct {
	context.Context
	values context.Context
}

func (c *beforeTx) Value(key any) any {
	if key == (mode.Key{}) || key == (loading.ScopeKey{}) || key == (barrier.Key{}) || key == (caller.Key{}) {
		return c.Context.Value(key)
	}
	return c.values.Value(key)
}
