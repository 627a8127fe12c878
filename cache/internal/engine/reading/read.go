package reading

import (
	"context"
	"errors"
	"runtime/debug"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/lookups"
	"github.com/go-nearside/nearside/cache/internal/mode"
	"github.com/go-nearside/nearside/internal/guard"
)

// A miss passes through this file from top to bottom. Each step is in the file that the package comment names.

// MaxBatch is the number of keys that are read, leased, loaded and filled together. It lets their leases be renewed
// in time even if each round trip takes its whole timeout.
const MaxBatch = 5_000

// Read sets the Result of each op. Their keys are distinct and were not served by the local tier. For an ordinary
// miss, it only encodes the keys and calls round.
func (r *Reader) Read(ctx context.Context, p *Plan, ops []*Op) {
	m := mode.Of(ctx)
	if m.Bypasses() {
		r.unshared.read(ctx, p, ops, lookups.Shared)
		return
	}
	if !r.Locate(ops) {
		return
	}
	if privacy := r.Lookups.Carried(ctx, r.Lookups.Latest()); privacy != lookups.Shared {
		r.unshared.read(ctx, p, ops, privacy)
		return
	}
	r.readShared(ctx, m, p, ops)
	r.replaceUnsuitable(ctx, p, ops)
}

// readShared answers ops from the store, or with loads that other callers can join.
func (r *Reader) readShared(ctx context.Context, m *mode.Mode, p *Plan, ops []*Op) {
	// The context and the plan decide which answers are fresh enough.
	level := r.Client.LevelOf(ctx, m)
	need := r.needOf(ctx, p, level)
	for _, op := range ops {
		op.need = need
	}
	if need.purpose.usesTiers() {
		r.Client.AwaitStartup(ctx)
	}

	// Some reads must look in the store before they share a flight.
	consistent := need.mayProbe() && level != base.LevelOrdinary
	switch {
	case p.Loader == nil:
		r.readCached(ctx, ops, consistent)
		return
	case consistent, need.mayProbe() && r.replayPending(ops):
		ops = r.probe(ctx, p, ops, consistent)
	}
	if len(ops) == 0 {
		return
	}

	p.awaitPreviousPart(ctx)
	arrived := r.arrive()
	for len(ops) > 0 { // usually once
		ops = r.round(ctx, p, ops, arrived)
	}
}

// round starts or joins a flight for each op and waits for it. It returns the ops whose shared answers were too old.
func (r *Reader) round(ctx context.Context, p *Plan, ops []*Op, arrived arrival) (repeat []*Op) {
	if err := r.Usable(ctx); err != nil {
		failOps(ops, err)
		return nil
	}
	g := newGroup(p, ops)
	defer g.endRound(p, ops)

	started := r.join(ctx, g, ops, arrived, make([]*flight, 0, 1))
	r.lead(ctx, p, g, started)
	return r.await(ctx, p, g, ops, arrived)
}

var errLeaderEnded = errors.New("a shared read panicked or called runtime.Goexit")

// lead reads the flights that a caller has started from the store, and passes the misses to resolve.
func (r *Reader) lead(ctx context.Context, p *Plan, g *group, started []*flight) {
	if !r.Client.Work.Enter() {
		r.flights.fail(started, base.ErrClosed)
		return
	}
	returned := false
	defer func() {
		r.Client.Work.Leave()
		if !returned {
			r.flights.fail(started, &guard.PanicError{Value: errLeaderEnded, Stack: debug.Stack()})
		}
	}()

	missed := r.Finder.lookup(ctx, started, lookupOptions{mayLease: !p.Batch})
	r.Refresher.refreshHits(ctx, p.Loader, started)
	if len(missed) > 0 {
		r.resolveAsync(ctx, p, g, missed)
	}
	returned = true
}

// resolveAsync calls resolve in another goroutine, so that each caller can leave at its own deadline.
func (r *Reader) resolveAsync(ctx context.Context, p *Plan, g *group, missed []*flight) {
	r.flights.expectWaiters(missed)
	if ctx.Err() != nil {
		g.leaderLeft = make(chan struct{})
	}
	g.Begin(g.startSpan(ctx, r.Cache, p, len(missed)), p.Loader)

	started := r.resolver.startAsync(g, missed, func() {
		rest := missed
		if g.leaderLeft != nil { // the lookup may have been interrupted, so it is repeated if there are other callers
			<-g.leaderLeft
			rest = r.Finder.lookup(g.Context, rest, lookupOptions{})
		}
		r.countMisses(rest)
		r.resolver.resolve(g, rest)
	})
	if !started {
		r.tiers.Store.Abandon(ctx, heldLeases(missed))
	}
}

// resolve requests the leases of flights that the store has not answered. It waits for the keys that other processes
// are loading, and loads the rest.
func (r *resolver) resolve(g *group, missed []*flight) {
	unanswered := r.lease(g, missed)
	toWait, toLoad := r.divide(unanswered)
	if len(toWait) > 0 {
		r.startAsync(g, toWait, func() { r.wait(g, toWait) }) // calls load if the wait ends without a value
	}
	r.load(g, toLoad)
}

// load calls the loader once for all flights and answers their callers. It then stores the results for which this
// process holds a lease, without making the callers wait.
func (r *resolver) load(g *group, flights []*flight) {
	store := r.tiers.Store
	if err := g.Context.Err(); err != nil {
		r.flights.fail(flights, err)
		store.Abandon(g.Context, heldLeases(flights))
		return
	}
	flights = r.admit(flights)
	if len(flights) == 0 {
		return
	}

	unused := heldLeases(flights)
	defer func() { store.Abandon(g.Context, unused) }() // also if a hook panics
	renewal := store.KeepRenewed(g.Context, unused)
	defer renewal.Stop()

	run := r.beginLoad(g, flights)
	stopSoftTimeout := r.stale.startSoftTimeout(g, flights)
	defer stopSoftTimeout()
	r.callLoader(g, flights, &run)

	filled := make(chan struct{})
	defer close(filled)
	results := r.filler.answer(g, flights, &run, filled)
	unused = results.unused

	run.AwaitInnerFills(g.Values, len(flights))
	r.filler.fill(g.Values, flights, &results)
}
