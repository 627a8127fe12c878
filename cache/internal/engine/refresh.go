package engine

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/guard"
	"github.com/go-nearside/nearside/internal/servertime"
)

// Refresh-ahead: the first read of a value that is old enough reloads it in the background, while callers keep
// receiving the cached value.
//
//	hit, old enough -> claim, once per RetryAfter -> lease on the existing value, one for all processes -> load -> fill
//
// A refresh is a flight that cannot be joined, so a caller that misses starts its own. It runs only if a load slot
// is free. For its context, see refresh_context.go.

const (
	// claimSlots is the number of claims. Keys that share one are refreshed one after the other.
	claimSlots = 1024
	// maxRefreshes limits a cache's concurrent refreshes, counting a batch as one. Later reads start the others.
	maxRefreshes = 32
)

type refreshes struct {
	claims  [claimSlots]atomic.Int64 // when the next attempt may begin, on the client's clock
	running atomic.Int64
	doubts  refreshDoubts
}

// ClaimRefresh reports whether the caller must pass a local entry to Refresh. Other callers then get false for a while.
func (e *Engine) ClaimRefresh(row *Row, hash uint64) bool {
	if !row.Refreshable() {
		return false
	}
	now, at := e.rt.Clock.Coarse.Load(), row.RefreshAt()
	if now < at {
		return false
	}
	claim := &e.refreshes.claims[hash%claimSlots]
	next := claim.Load()
	if now < next || e.refreshes.running.Load() >= maxRefreshes {
		return false
	}
	after := e.policy.RefreshAfter
	left := float64(at-row.Loaded) * (1 - after) / after                           // from when it became due until its TTL ends
	pause := min(e.policy.RetryAfter, max(servertime.Tick, time.Duration(left/4))) // leaves time for several attempts
	return claim.CompareAndSwap(next, now+int64(pause))
}

// RefreshesRunning returns the number of refreshes in progress.
func (e *Engine) RefreshesRunning() int { return int(e.refreshes.running.Load()) }

// refreshHits refreshes the values that the caller has just read from the store, if they are due.
func (e *Engine) refreshHits(ctx context.Context, loader Loader, flights []*flight) {
	if e.refreshes == nil || loader == nil {
		return
	}
	var due []*Row
	for _, f := range flights {
		if f.State == store.StateFound && e.ClaimRefresh(f.answer.Row, f.Hash) {
			due = append(due, f.answer.Row)
		}
	}
	e.Refresh(ctx, loader, due)
}

// Refresh reloads the keys of rows in the background, unless another process is doing so.
//
// A cache without a loader uses fetch, and the caller waits, because that closure may depend on the caller's context
// and memory.
func (e *Engine) Refresh(ctx context.Context, fetch Loader, rows []*Row) {
	if len(rows) == 0 || e.loader == nil && enclosingLoad(ctx).inAudit() { // fetch would get the context of the audit
		return
	}
	if !e.rt.Limiter.TryAcquire() { // loads that have callers take precedence
		return
	}
	e.refreshes.running.Add(1)
	g := newBackgroundGroup(trace.SpanContextFromContext(ctx), func() {
		e.rt.Limiter.Release()
		e.refreshes.running.Add(-1)
	})
	if e.loader == nil {
		g.begin(ctx, fetch)
	} else {
		g.begin(context.Background(), e.backgroundLoader())
	}
	defer g.values.Release()
	if !e.rt.Work.Go(func() {
		defer g.endBackground() // the group's context also tells the caller when the refresh has ended
		guard.Run(func() error { e.reload(g, rows); return nil }, func(err error) {
			if err != nil {
				e.log.Warn("nearside: background refresh failed", "error", err)
			}
		})
	}) {
		g.endBackground()
	} else if e.loader == nil {
		var timeout <-chan time.Time
		if e.policy.SoftTimeout != Off {
			timeout = time.After(e.policy.SoftTimeout)
		}
		select {
		case <-g.ctx.Done():
		case <-timeout:
		case <-ctx.Done():
		}
	}
}

// reload passes the keys of rows to the lease step as if they had missed.
func (e *Engine) reload(g *loadGroup, rows []*Row) {
	var flights []*flight
	for _, row := range rows {
		f, key := &flight{group: g}, e.keys.Of(row)
		if physical, hash, err := e.keys.Encode(key); err == nil {
			if e.begin(f, key, physical, hash); f.mayRead(false) {
				flights = append(flights, f)
			}
		}
	}
	if slices.ContainsFunc(flights, func(f *flight) bool { return f.Epoch == 0 }) {
		receive := e.epochReceiver(flights)
		epoch, ok := e.store.Epoch(g.ctx, nil)
		if !ok {
			return
		}
		receive(epoch)
	}
	synced := e.Validity.SyncTags(g.ctx)
	for _, f := range flights {
		f.State, f.TagsSynced = store.StateMiss, synced
	}
	e.resolve(g, flights)
}
