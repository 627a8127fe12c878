package engine

import (
	"context"
	"errors"
	"runtime/debug"
	"runtime/pprof"
	"slices"
	"time"

	"github.com/go-nearside/nearside/cache/internal/mode"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/cache/internal/validity"
	"github.com/go-nearside/nearside/internal/guard"
	"github.com/go-nearside/nearside/internal/telemetry"
)

// MaxBatch is the number of keys that are read, leased, loaded and filled together. It lets their leases be renewed
// in time even if each round trip takes its whole timeout.
const MaxBatch = 5_000

// Read sets the Result of each op. Their keys are distinct and were not served by the local tier.
func (e *Engine) Read(ctx context.Context, p *Plan, ops ...*Op) {
	ctx = e.Immediate(ctx)
	m := mode.Of(ctx)
	switch r := e.rolloutFor(ctx, m, p); r {
	case RolloutOn:
		if e.read(ctx, m, p, ops); e.auditBelow != 0 && p.Loader != nil {
			e.auditResults(ctx, ops)
		}
	case RolloutOff:
		e.readUncached(ctx, m, p, r, ops)
	case RolloutShadow:
		e.readShadow(ctx, m, p, ops) // calls Observe itself
		return
	}
	for _, op := range ops {
		if m.Tracked || op.Result.expires != 0 {
			e.Observe(ctx, op.Key, op.Result, false)
		}
	}
}

func (e *Engine) read(ctx context.Context, m *mode.Mode, p *Plan, ops []*Op) {
	if m.Bypasses() {
		e.loadUnshared(ctx, p, ops)
		return
	}
	if e.loader == nil && p.Loader != nil && !e.fetched.Load() {
		e.fetched.Store(true)
	}
	level := e.rt.levelOf(ctx, m)
	p.audit = enclosingLoad(ctx).inAudit()
	if level == levelSource && p.Loader != nil {
		p.LoadedAfter = e.rt.Clock.Now()
	}
	if !e.prepare(p, ops, level) {
		return
	}
	if p.rollout == RolloutOn {
		e.rt.awaitStartup(ctx)
	}
	mayProbe := p.Origin == 0 && p.LoadedAfter == 0
	if consistent := mayProbe && level != levelOrdinary; consistent || p.Loader == nil || mayProbe && e.maySpareSetValue(ops) {
		ops = e.probe(ctx, p, ops, consistent) // answers from the store, without sharing or leasing
	}
	if len(ops) > 0 {
		p.awaitPreviousPart(ctx)
	}
	for arrived := e.arrive(); len(ops) > 0; {
		ops = e.round(ctx, p, ops, arrived) // usually once
	}
}

// round starts or joins a flight for each op and waits for it. It returns the ops whose shared answers were too old.
func (e *Engine) round(ctx context.Context, p *Plan, ops []*Op, arrived arrival) (repeat []*Op) {
	if err := e.usable(ctx); err != nil {
		failOps(ops, err)
		return nil
	}
	group := newGroup(p, ops)
	defer e.leave(p, group, ops)
	started := e.join(ctx, group, ops, arrived, make([]*flight, 0, 1))
	e.lead(ctx, p, group, started) // lookup, and then resolve in the background
	return e.await(ctx, p, group, ops, arrived)
}

// resolve takes the flights that the store has not answered through the remaining steps.
func (e *Engine) resolve(g *loadGroup, flights []*flight) {
	var waiting []*flight
	flights = slices.DeleteFunc(e.lease(g, flights), func(f *flight) bool {
		waits := !f.need.trial && !f.need.audit && e.mayWait(f)
		if waits {
			waiting = append(waiting, f)
		}
		return waits || g.refresh != nil && f.State != store.StateGranted
	})
	if len(waiting) > 0 {
		e.startAsync(g.ctx, waiting, func() { e.wait(g, waiting) }) // continues with load if necessary
	}
	e.load(g, flights) // answers the callers, and continues with fill
}

// prepare encodes the keys that are not encoded yet, and records which shared answers the plan accepts. It reports
// false, and fails the ops, if a key is invalid.
func (e *Engine) prepare(p *Plan, ops []*Op, level level) bool {
	for _, op := range ops {
		if op.Physical == "" {
			var err error
			if op.Physical, op.Hash, err = e.keys.Encode(op.Key); err != nil {
				failOps(ops, err)
				return false
			}
		}
		op.need = freshness{since: p.LoadedAfter, direct: p.LoadedAfter != 0, source: level == levelSource, origin: p.Origin, rollout: p.rollout, trial: p.trial, audit: p.audit}
	}
	return true
}

// target is a key that is being read or written, with the invalidation state from before that began.
type target struct {
	store.Request
	validity.Snapshot
}

// begin starts the flight of a key. Taking the snapshot first ensures that a concurrent invalidation is either seen
// as pending or supersedes the flight (design rules 2 and 11).
func (e *Engine) begin(f *flight, key Key, physical string, hash uint64) {
	f.Key, f.Physical, f.Hash = key, physical, hash
	f.Snapshot, f.Epoch = e.Validity.Snapshot(hash)
	sequence, cutoff := e.Pending.Newest(physical)
	f.deletePending, f.Cutoff = sequence != 0, cutoff
}

// superseded reports whether the key or the whole cache was invalidated since the work began.
func (e *Engine) superseded(t *target) bool { return e.Validity.Invalidated(t.Stamp, t.Hash) }

// join gives each op a flight, and appends the new ones to started.
func (e *Engine) join(ctx context.Context, g *loadGroup, ops []*Op, arrived arrival, started []*flight) []*flight {
	started = slices.Grow(started, len(ops))
	for _, op := range ops {
		mine := &op.own
		if op.awaited != nil {
			mine, op.pinned = new(flight), true
		}
		e.begin(mine, op.Key, op.Physical, op.Hash)
		mine.need, mine.group = op.need, g
		var waiting bool
		if op.awaited, waiting = e.joinFlight(mine, arrived); op.awaited == mine {
			started = append(started, mine)
			continue
		}
		if op.need.rollout == RolloutOn { // shadow mode has counted the key already; for off, see await
			e.Counters.Joined.Add(1)
		}
		if waiting {
			op.joined = op.awaited.group
			e.awaitedFrom(ctx, op.joined)
		}
	}
	return started
}

var errLeaderEnded = errors.New("a shared read panicked or called runtime.Goexit")

// lead reads the flights that a caller has started from the store, and resolves the misses in the background.
func (e *Engine) lead(ctx context.Context, p *Plan, g *loadGroup, started []*flight) {
	if !e.rt.Work.Enter() {
		e.fail(started, ErrClosed)
		return
	}
	returned := false
	defer func() {
		if e.rt.Work.Leave(); !returned {
			e.fail(started, &guard.PanicError{Value: errLeaderEnded, Stack: debug.Stack()})
		}
	}()
	missed := e.lookup(ctx, started, lookupOptions{mayLease: !p.Batch && !p.audit})
	e.refreshHits(ctx, p.Loader, started)
	if len(missed) > 0 {
		e.resolveAsync(ctx, p, g, missed)
	}
	returned = true
}

func (e *Engine) resolveAsync(ctx context.Context, p *Plan, g *loadGroup, flights []*flight) {
	for _, f := range flights {
		e.flights.expectWait(f)
	}
	if ctx.Err() != nil {
		g.leaderLeft = make(chan struct{})
	}
	g.begin(e.startReadSpan(ctx, p, g, len(flights)), p.Loader)
	if !e.startAsync(g.ctx, flights, func() {
		rest := flights
		if g.leaderLeft != nil { // the lookup may have been interrupted, so it is repeated if there are other callers
			<-g.leaderLeft
			rest = e.lookup(g.ctx, rest, lookupOptions{})
		}
		for _, f := range rest {
			if f.State == store.StateMiss || f.State == store.StateGranted {
				e.Counters.Misses.Add(1)
			}
		}
		e.resolve(g, rest)
	}) {
		e.store.Abandon(ctx, heldLeases(flights))
	}
}

// startAsync runs steps for some flights in another goroutine, with the profiler labels of ctx. If they panic, the
// flights fail with that error. It reports false, and fails them, if the client is closing.
func (e *Engine) startAsync(ctx context.Context, flights []*flight, steps func()) (started bool) {
	started = e.rt.Work.Go(func() {
		pprof.SetGoroutineLabels(ctx)
		guard.Run(func() error { steps(); return nil }, func(err error) {
			if err != nil {
				e.fail(flights, err)
			}
		})
	})
	if !started {
		e.fail(flights, ErrClosed)
	}
	return started
}

// await sets the result of each op from its flight, and returns the ops that must be repeated.
func (e *Engine) await(ctx context.Context, p *Plan, own *loadGroup, ops []*Op, arrived arrival) (repeat []*Op) {
	var joined time.Time
	var linked *loadGroup
	for _, op := range ops {
		f := op.awaited
		foreign := f.group != own
		if joined.IsZero() && (foreign || len(ops) > 1) {
			joined = time.Now()
		}
		switch a := e.awaitFlight(ctx, f, foreign); {
		case a.Err == errWouldDeadlock && (!foreign || a != &f.answer):
			op.Result = e.loadSeparately(ctx, p.Loader, op)
		case a.Err == errWouldDeadlock, // only for the caller that started the flight
			foreign && e.mustRepeat(ctx, f, a, joined, arrived, &op.need):
			op.need.repeated, repeat = true, append(repeat, op)
		default:
			if foreign && p.rollout == RolloutOff { // most callers first wait for a load that they cannot use
				e.Counters.Joined.Add(1)
			}
			if op.Result = a; foreign && a == &f.answer && linked != f.group {
				linked = f.group
				telemetry.Link(ctx, linked.span().Context())
			}
			if p.Batch && !foreign && a.filled != nil && !slices.Contains(p.filling, a.filled) {
				p.filling = append(p.filling, a.filled)
			}
		}
	}
	return repeat
}

// leave ends a round. Loads that have no other waiters are canceled.
func (e *Engine) leave(p *Plan, own *loadGroup, ops []*Op) {
	endReadSpan(p, own, ops)
	own.values.Release()
	if own.leave(); own.leaderLeft != nil {
		close(own.leaderLeft)
	}
	for _, op := range ops {
		if op.joined != nil {
			op.joined.leave()
			op.joined = nil
		}
	}
}

// awaitPreviousPart waits until the previous part of a batch is stored, so that at most two are in memory.
func (p *Plan) awaitPreviousPart(ctx context.Context) {
	for _, filled := range p.filling {
		awaitFill(ctx, filled)
	}
	p.filling = nil
}
