package engine

import (
	"context"
	"slices"
	"time"

	"github.com/go-nearside/nearside/cache/internal/mode"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/cache/internal/validity"
)

// loadRun is the state of one shared load.
type loadRun struct {
	Loaded
	began     int64
	tags      validity.TagStamp // from before the load
	ticket    uint64            // see Answer.ticket
	abandoned bool              // see loadHistory.abandonedEarly
}

// load calls the loader once for all flights and completes them. It then stores the results for which this process
// holds a lease, without making the callers wait.
func (e *Engine) load(g *loadGroup, flights []*flight) {
	if err := g.ctx.Err(); err != nil {
		e.fail(flights, err)
		e.store.Abandon(g.ctx, heldLeases(flights))
		return
	}
	if flights = slices.DeleteFunc(slices.Clone(flights), e.refuseLoad); len(flights) == 0 {
		return
	}
	unused := heldLeases(flights)
	defer func() { e.store.Abandon(g.ctx, unused) }() // also if a hook panics
	defer e.store.KeepRenewed(g.ctx, unused).Stop()
	run := loadRun{began: e.rt.Clock.Now(), tags: e.Validity.TagStamp(), ticket: e.tickets.Add(1)}
	nested := e.markLoading(flights, run.began)
	if g.session != nil { // the loader may pass its token on
		nested = &mode.Mode{Consistent: nested.Consistent, Session: g.session}
	}
	stopSoftTimeout := e.startSoftTimeout(g, flights)
	defer stopSoftTimeout()
	e.callWithLagCheck(g, flights, &run, nested)
	run.abandoned = e.loads.abandonedEarly(g.ctx, time.Duration(e.rt.Clock.Now()-run.began), run.Err)

	filled := make(chan struct{})
	defer close(filled)
	var fills, revoked []*store.Fill
	fills, revoked, unused = e.answerAll(g, flights, &run, filled)
	awaitInnerFills(g.values, &run, len(flights))
	if revoked = append(revoked, e.fill(g.values, flights, fills)...); len(revoked) > 0 && e.policy.LeaseWait != Off {
		e.store.HandOff(g.values, revoked)
	}
}

// refuseLoad completes a flight that must not reach the loader, and reports whether it did.
func (e *Engine) refuseLoad(f *flight) bool {
	if loading, _ := e.isLoading(f.group.outer, f.Key); loading { // as a batch, it could recurse forever
		e.complete(f, Answer{Err: errWouldDeadlock}, true)
		e.store.Abandon(f.group.ctx, heldLeases([]*flight{f}))
		return true
	}
	if f.group.refresh != nil {
		e.Counters.Refreshes.Add(1)
	}
	if !f.degraded() {
		return false
	}
	if p := &e.policy; (p.FallbackError || p.FallbackStale) && (f.why() == WhyRedis || e.rt.Backend.Failing()) {
		if stale, ok := e.serveStale(f, WhyRedis); ok {
			e.complete(f, stale, true)
			return true
		}
		if p.FallbackError {
			e.Counters.Unavailable.Add(1)
			e.complete(f, Answer{Err: ErrUnavailable}, true)
			return true
		}
	}
	e.Counters.Degraded.Add(1)
	return false
}

// callWithLagCheck calls the loader, and limits the lifetime of results that a lagging replica may have produced.
func (e *Engine) callWithLagCheck(g *loadGroup, flights []*flight, run *loadRun, nested *mode.Mode) {
	keys := make([]Key, len(flights))
	for i, f := range flights {
		keys[i] = f.Key
	}
	ctx, span := e.startLoadSpan(g, flights[0].why(), len(keys))
	need := &flights[0].need
	primary := need.direct && need.rollout == RolloutOn // switching a cache off must not move all its reads there
	scope := &loadScope{mode: nested, recent: primary || e.capByMarkers(ctx, flights), repeats: need.rollout == RolloutShadow}
	run.Loaded = e.callLoader(ctx, g, scope, keys)
	// Tags are known only now. A loader that chose the replica gets a second call.
	if e.capByTags(ctx, flights, run) && !scope.recent && scope.askedRecent.Load() {
		scope = &loadScope{mode: nested, recent: true, repeats: scope.repeats}
		run.Loaded = e.callLoader(ctx, g, scope, keys)
	}
	capByInnerEntries(flights, scope, run)
	span.End(kindOf(run.Err))
}

// loadedAnswer returns the answer for a loader's result, and counts it.
func (e *Engine) loadedAnswer(r Result, why Why, began int64) Answer {
	a := Answer{Row: r.Row, source: r.Row, Err: r.Err, Tier: TierLoader, Why: why, Loaded: began, reads: r.reads}
	if absent(a.Err) {
		a.Err = ErrNotFound
	}
	if a.describesRow() {
		e.Counters.Loaded.Add(1)
	} else {
		e.Counters.LoadErrors.Add(1)
	}
	return a
}

// loadUnshared answers the ops of a read under Bypass.
func (e *Engine) loadUnshared(ctx context.Context, p *Plan, ops []*Op) {
	if err := e.usable(ctx); err != nil {
		failOps(ops, err)
		return
	}
	var together []*Op
	for _, op := range ops {
		if p.Loader == nil {
			op.Result = notCached
		} else if loading, _ := e.isLoading(enclosingLoad(ctx), op.Key); loading && p.Batch {
			op.Result = e.loadSeparately(ctx, p.Loader, op)
		} else {
			together = append(together, op)
		}
	}
	if len(together) > 0 {
		e.loadInCaller(ctx, p.Loader, together...)
	}
}

// loadInCaller calls the loader in the current goroutine, without a slot, and stores nothing.
func (e *Engine) loadInCaller(ctx context.Context, loader Loader, ops ...*Op) {
	scope := &loadScope{engine: e, keys: make([]Key, len(ops)), recent: true, outer: enclosingLoad(ctx), inTx: mode.Of(ctx).Tx.Open()}
	for i, op := range ops {
		scope.keys[i], op.pinned = op.Key, true
	}
	err := e.usable(ctx)
	if _, alone := e.isLoading(scope.outer, ops[0].Key); alone && err == nil { // callers pass such keys singly
		err = ErrNested
	}
	if err != nil {
		failOps(ops, err)
		return
	}
	var out Loaded
	var cancel context.CancelFunc
	began := e.rt.Clock.Now()
	scope.Context, cancel = context.WithTimeout(ctx, e.policy.LoadTimeout)
	defer cancel()
	e.runLoader(scope.Context, scope, loader, func(result Loaded) { out = result })
	for i, op := range ops {
		op.Result = new(e.loadedAnswer(out.at(i), WhyMiss, began))
		op.Result.expires = scope.expires.Load()
	}
}
