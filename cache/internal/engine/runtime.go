package engine

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/go-nearside/nearside/cache/internal/loadlimit"
	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/cache/internal/mode"
	"github.com/go-nearside/nearside/cache/internal/pending"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/cache/internal/validity"
	"github.com/go-nearside/nearside/internal/group"
	"github.com/go-nearside/nearside/internal/servertime"
	"github.com/go-nearside/nearside/internal/telemetry"
)

// Runtime is the state that the engines of one client share.
type Runtime struct {
	Backend     store.Backend
	Clock       *servertime.Clock
	Log         *slog.Logger
	Telemetry   *telemetry.Scope
	Limiter     *loadlimit.Limiter
	Generations *local.Generations
	Tags        *validity.Tags
	Delivery    *pending.Runtime

	Work    *group.Pool // flights, fills and writes
	Loaders *group.Pool
	Closed  atomic.Bool
	Closing chan struct{} // closed after Closed is set

	// Starting is set, and Started is open, while the first calls should wait for the bus to subscribe.
	Starting atomic.Bool
	Started  chan struct{}

	Heartbeat, DegradedTTL, WriteBudget time.Duration
	MaxLocalTTL                         func() time.Duration // among all caches

	invalidated missHints
}

// awaitStartup must precede the snapshot of a read or write. Values that are read before the bus has subscribed
// cannot stay in the local tier, so a warm-up right after Open would be wasted.
func (rt *Runtime) awaitStartup(ctx context.Context) {
	if rt.Starting.Load() && rt.Backend.BusState() != store.BusLive {
		select {
		case <-rt.Started:
		case <-ctx.Done():
		}
	}
}

// consistent reports whether a read must be verified in a shared store. A session's marker is untrusted, so it is
// ignored during an outage, when it would cause database queries.
func (rt *Runtime) consistent(m *mode.Mode) bool {
	return (m.Consistent || m.Session.Until() != 0 && !rt.Backend.Failing()) && rt.Backend.Shared()
}

// sessionMargin allows for clock differences between instances.
const sessionMargin = 2 * time.Second

// extendSession makes the session of ctx consistent for as long as a local entry can survive a lost message.
func (rt *Runtime) extendSession(ctx context.Context) {
	session := mode.Of(ctx).Session
	if session == nil || !rt.Backend.Shared() {
		return
	}
	window := rt.DegradedTTL + 4*rt.Heartbeat
	if rt.Backend.BusState() != store.BusLive {
		window = max(window, rt.MaxLocalTTL())
	}
	session.Extend(time.Now().Add(window + sessionMargin).UnixMilli())
}

// Submit sends an invalidation, or leaves it to the transaction of ctx. No keys means everything.
func (rt *Runtime) Submit(ctx context.Context, queue *pending.Queue, keys []string) []error {
	defer rt.extendSession(ctx)
	if tx := mode.Of(ctx).Tx; tx != nil && tx.Collect(mode.Target{Queue: queue, Tags: queue == rt.Tags.Pending, Submit: rt.Submit}, keys) && !rt.Closed.Load() {
		return make([]error, max(1, len(keys)))
	}
	return queue.Submit(ctx, keys)
}
