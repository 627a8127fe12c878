package engine

import (
	"context"
	"log/slog"
	"sync"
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
	Lookup      func(name string) *Engine // nil if there is no such cache

	Work    *group.Pool // flights, fills and writes
	Loaders *group.Pool
	Closed  atomic.Bool
	Closing chan struct{} // closed after Closed is set

	// Starting is set, and Started is open, while the first calls should wait for the bus to subscribe.
	Starting atomic.Bool
	Started  chan struct{}

	Heartbeat, DegradedTTL, WriteBudget time.Duration

	AuditSlots chan struct{} // has an element for each load slot that audits hold; see NewAuditSlots

	longestLocalTTL atomic.Int64 // among all caches
	lateAudits      atomic.Int64 // the confirmations that have failed to get a load slot
	invalidated     missHints
	rollouts        sync.Mutex // see rolloutState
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

// Submit sends an invalidation, or leaves it to the transaction of ctx. No keys means everything.
func (rt *Runtime) Submit(ctx context.Context, queue *pending.Queue, keys []string) []error {
	defer rt.extendSession(ctx)
	if tx := mode.Of(ctx).Tx; tx != nil && tx.Collect(mode.Target{Queue: queue, Tags: queue == rt.Tags.Pending, Submit: rt.Submit}, keys) && !rt.Closed.Load() {
		return make([]error, max(1, len(keys)))
	}
	return queue.Submit(ctx, keys)
}
