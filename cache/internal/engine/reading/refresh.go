package reading

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/loading"
	"github.com/go-nearside/nearside/cache/internal/engine/tiers"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/guard"
	"github.com/go-nearside/nearside/internal/servertime"
)

// Refresher implements refresh-ahead: the first read of a value that is old enough reloads it in the background, while
// callers keep receiving the cached value.
//
//	hit, old enough -> claim, once per RetryAfter -> lease on the existing value, one for all processes -> load -> fill
//
// A refresh is a flight that cannot be joined, so a caller that misses starts its own. It runs only if a load slot
// is free. For its context, see empty_refresh.go.
type Refresher struct {
	*base.Cache
	tiers    *tiers.Tiers
	loader   loading.Loader // nil unless the cache has Kind.LoadsInBackground
	resolver *resolver

	claims  *[claimSlots]servertime.Atomic[servertime.Client] // when the next attempt may begin; nil unless the cache has Kind.Refreshes
	running atomic.Int64
}

const (
	// claimSlots is the number of claims. Keys that share one are refreshed one after the other.
	claimSlots = 1024
	// maxRefreshes limits a cache's concurrent refreshes, counting a batch as one. Later reads start the others.
	maxRefreshes = 32
)

func newRefresher(t *tiers.Tiers, runner *loading.Runner, resolver *resolver) *Refresher {
	r := &Refresher{Cache: t.Cache, tiers: t, loader: runner.Background, resolver: resolver}
	if t.Kind.Refreshes {
		r.claims = new([claimSlots]servertime.Atomic[servertime.Client])
	}
	return r
}

// Claim reports whether the caller must pass a local entry to Refresh. Other callers then get false for a while.
func (r *Refresher) Claim(row *base.Row, hash uint64) bool {
	if !row.Refreshable() {
		return false
	}
	now := r.Client.Clock.Coarse.Load()
	due := row.RefreshAt()
	if now < due {
		return false
	}
	claim := &r.claims[hash%claimSlots]
	next := claim.Load()
	if now < next || r.running.Load() >= maxRefreshes {
		return false
	}

	after := r.Policy.RefreshAfter
	left := time.Duration(float64(due.Sub(row.Loaded)) * (1 - after) / after) // from when it became due until its TTL ends
	pause := min(r.Policy.RetryAfter, max(servertime.Tick, left/4))           // leaves time for several attempts
	return claim.CompareAndSwap(next, now.Add(pause))
}

// Running returns the number of refreshes in progress.
func (r *Refresher) Running() int { return int(r.running.Load()) }

// refreshHits refreshes the values that the caller has just read from the store, if they are due.
func (r *Refresher) refreshHits(ctx context.Context, fetch loading.Loader, flights []*flight) {
	if !r.Kind.Refreshes {
		return
	}
	var due []*base.Row
	for _, f := range flights {
		if f.State == store.StateFound && r.Claim(f.answer.Row, f.Hash) {
			due = append(due, f.answer.Row)
		}
	}
	r.Refresh(ctx, fetch, due)
}

// Refresh reloads the keys of rows in the background, unless another process is doing so.
//
// A cache without a loader uses fetch, and the caller waits, because that closure may depend on the caller's context
// and memory.
func (r *Refresher) Refresh(ctx context.Context, fetch loading.Loader, rows []*base.Row) {
	if len(rows) == 0 {
		return
	}
	usesFetch := !r.Kind.LoadsInBackground
	if usesFetch && loading.Enclosing(ctx).InAudit() { // fetch would get the context of the audit
		return
	}
	g := r.newGroup(ctx)
	if g == nil {
		return
	}
	if usesFetch {
		g.Begin(ctx, fetch)
	} else {
		g.Begin(context.Background(), r.loader)
	}
	defer g.Values.Release()

	if !r.Client.Work.Go(func() { r.run(g, rows) }) {
		g.EndBackground()
		return
	}
	if usesFetch {
		select {
		case <-g.Context.Done(): // the refresh has ended
		case <-afterSoftTimeout(r.Cache):
		case <-ctx.Done():
		}
	}
}

// newGroup returns the group of a refresh that a read with ctx has caused. It returns nil unless a load slot is idle,
// because loads that have callers take precedence.
func (r *Refresher) newGroup(ctx context.Context) *group {
	if !r.Client.Limiter.TryAcquire() {
		return nil
	}
	r.running.Add(1)
	g := new(group)
	g.OpenBackground(trace.SpanContextFromContext(ctx), func() {
		r.Client.Limiter.Release()
		r.running.Add(-1)
	})
	return g
}

// run calls reload, and ends the group whatever happens.
func (r *Refresher) run(g *group, rows []*base.Row) {
	defer g.EndBackground()
	guard.Run(func() error {
		r.reload(g, rows)
		return nil
	}, func(panicked error) {
		if panicked != nil {
			r.Log.Warn("nearside: background refresh failed", "error", panicked)
		}
	})
}

// reload passes the keys of rows to the lease step as if they had missed.
func (r *Refresher) reload(g *group, rows []*base.Row) {
	var flights []*flight
	var items []*tiers.Item
	for _, row := range rows {
		address, err := r.Keys.Locate(r.Keys.Of(row))
		if err != nil {
			continue
		}
		f := &flight{group: g, need: freshness{purpose: background}}
		r.tiers.Begin(&f.Item, address)
		if f.MayRead(tiers.ReadOptions{}) {
			flights = append(flights, f)
			items = append(items, &f.Item)
		}
	}

	lacksEpoch := slices.ContainsFunc(items, func(t *tiers.Item) bool { return t.Epoch == 0 })
	if lacksEpoch {
		if ok := r.tiers.ReadEpoch(g.Context, items); !ok {
			return
		}
	}
	tagsSynced := r.tiers.Validity.SyncTags(g.Context)
	for _, f := range flights {
		f.State = store.StateMiss
		f.TagsSynced = tagsSynced
	}
	r.resolver.resolve(g, flights)
}
