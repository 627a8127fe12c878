package lock

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/barrier"
	"github.com/go-nearside/nearside/internal/detach"
	"github.com/go-nearside/nearside/internal/transport"
)

// A holder marks a context as holding a lock or running a flight, so that nested calls can detect a deadlock.
type holder struct {
	rdb   redis.UniversalClient
	key   string
	fence uint64          // 0 if there is none
	until context.Context // done once the lock is no longer held
	outer *holder
}

type holderKey struct{}

func holderFrom(ctx context.Context) *holder {
	h, _ := ctx.Value(holderKey{}).(*holder)
	return h
}

// detached returns a context for background work that has only the span, the held locks and the barrier of ctx.
func detached(ctx context.Context) context.Context {
	background := detach.Trace(ctx)
	if at, ok := barrier.Of(ctx); ok {
		background = barrier.With(background, at)
	}
	if h := holderFrom(ctx); h != nil {
		return context.WithValue(background, holderKey{}, h)
	}
	return background
}

// withHolder returns a cancelable context that is marked as holding a lock. The mark lasts as long as until,
// or as the returned context if until is nil. Its cache reads reflect the writes of earlier holders.
func (l *Locker) withHolder(ctx context.Context, p lockSpec, fence uint64, until context.Context) (context.Context, context.CancelCauseFunc) {
	h := &holder{rdb: transport.ClientOf(l.nodes[0].calls.Topology()), key: p.lock, fence: fence, until: until, outer: holderFrom(ctx)}
	held, cancel := context.WithCancelCause(context.WithValue(barrier.With(ctx, time.Now()), holderKey{}, h))
	if until == nil {
		h.until = held
	}
	return held, cancel
}

// checkNested returns ErrNested if ctx already holds the lock, because the caller would wait for itself.
func (l *Locker) checkNested(ctx context.Context, p lockSpec) error {
	for h := holderFrom(ctx); h != nil; h = h.outer {
		sameLock := h.key == p.lock && h.rdb == transport.ClientOf(l.nodes[0].calls.Topology())
		if sameLock && h.until.Err() == nil && !h.detachedIn(ctx) {
			return ErrNested
		}
	}
	return nil
}

// String identifies h in the description of a context.
func (h *holder) String() string { return fmt.Sprintf("lock@%p", h) }

// detachedIn reports whether ctx was derived from h's context through context.WithoutCancel. Such
// work outlives the holder, so it may wait for the lock. Under a further WithTimeout, only the
// description of the context reveals this.
func (h *holder) detachedIn(ctx context.Context) bool {
	var description string
	if s, ok := ctx.(fmt.Stringer); ok {
		description = s.String()
	}
	return ctx.Done() == nil || strings.LastIndex(description, ".WithoutCancel") > strings.LastIndex(description, h.String())
}

// recordExternalFence stores a fence from Options.FenceSource for Look. A failure only makes Look
// report 0.
func (l *Locker) recordExternalFence(ctx context.Context, p lockSpec, owner string, fence uint64) {
	if l.options.FenceSource != nil && !p.flight {
		l.broadcast(ctx, outcomeHeld, func(ctx context.Context, n *node) response {
			return n.send(ctx, externalFenceScript, p, p.externalFence(), owner, strconv.FormatUint(fence, 10))
		})
	}
}

func (p *lockSpec) externalFence() string { return p.fence + ":external" }

// FenceFromContext returns the fencing token from a context derived from [Lease.Context] or passed by
// [Locker.Do], so that the token need not be passed as a parameter.
func FenceFromContext(ctx context.Context) (fence uint64, ok bool) {
	for h := holderFrom(ctx); h != nil; h = h.outer {
		if h.fence != 0 {
			return h.fence, true
		}
	}
	return 0, false
}

// bind returns a child of ctx that carries the fence and is also canceled when the lease ends.
func (l *Lease) bind(ctx context.Context) (held context.Context, end func()) {
	held, cancel := l.locker.withHolder(ctx, l.spec, l.fence, l.ctx)
	stop := context.AfterFunc(l.ctx, func() { cancel(context.Cause(l.ctx)) })
	return held, func() {
		stop()
		cancel(context.Canceled)
	}
}
