package reading

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/loading"
	"github.com/go-nearside/nearside/internal/telemetry"
)

// group is the loading.Group of the flights that one round has started.
type group struct {
	loading.Group

	leaderLeft chan struct{} // closed when the round has ended; nil unless its caller was already canceled
	span       atomic.Pointer[telemetry.Span]
}

// newGroup returns the group for a round, with the caller as its only waiter.
func newGroup(p *Plan, ops []*Op) *group {
	g := &ops[0].group
	if p.Batch || ops[0].awaited != nil {
		g = new(group)
	}
	g.Open()
	return g
}

// endRound ends the round of a group's caller. Loads that have no other waiters are canceled.
func (g *group) endRound(p *Plan, ops []*Op) {
	g.endSpan(p, ops)
	g.Values.Release()
	g.Leave()
	if g.leaderLeft != nil {
		close(g.leaderLeft)
	}

	for _, op := range ops {
		if op.joined != nil {
			op.joined.Leave()
			op.joined = nil
		}
	}
}

// join gives each op a flight, and appends the new ones to started.
func (r *Reader) join(ctx context.Context, g *group, ops []*Op, arrived arrival, started []*flight) []*flight {
	started = slices.Grow(started, len(ops))
	for _, op := range ops {
		mine := &op.own
		if op.awaited != nil { // an earlier round may have shared that one
			mine = new(flight)
			op.pinned = true
		}
		r.tiers.Begin(&mine.Item, op.Address)
		mine.need = op.need
		mine.group = g

		f, waiting := r.flights.join(mine, arrived)
		op.awaited = f
		if f == mine {
			started = append(started, mine)
			continue
		}
		if op.need.purpose.countsJoinOnArrival() {
			r.Counters.Joined.Add(1)
		}
		if waiting {
			op.joined = f.group
			r.runner.Prioritize(&f.group.Group, loading.Enclosing(ctx))
		}
	}
	return started
}

// errWouldDeadlock tells a caller to load its key separately; see loading.Scope.BeginWait. It never reaches the
// application.
var errWouldDeadlock = errors.New("cache: waiting for this load would deadlock")

// await sets the result of each op from its flight, and returns the ops that must be repeated.
func (r *Reader) await(ctx context.Context, p *Plan, own *group, ops []*Op, arrived arrival) (repeat []*Op) {
	var joinedAt time.Time
	var linked *group
	for _, op := range ops {
		f := op.awaited
		foreign := f.group != own
		if joinedAt.IsZero() && (foreign || len(ops) > 1) { // a single key's own flight needs no clock
			joinedAt = time.Now()
		}
		a := r.awaitFlight(ctx, f, foreign)

		// A flight that has refused to load concerns only the loader that started it.
		fromOther := foreign && a == &f.answer
		refused := a.Err == errWouldDeadlock
		if refused && !fromOther {
			op.Result = r.unshared.loadSeparately(ctx, p.Loader, op)
			continue
		}
		private := fromOther && a.Why == base.WhyPrivate
		if fromOther && a.Exclusive || private && r.mayBePrivate(ctx, op) {
			op.Result = ofAnotherCaller
			continue
		}
		if refused || private || foreign && r.mustRepeat(ctx, op, a, joinedAt, arrived) {
			op.need.repeated = true
			repeat = append(repeat, op)
			continue
		}

		op.Result = a
		if !foreign {
			op.loaded = a.Tier == base.TierLoader
			p.noteFill(a.filled)
			continue
		}
		if op.need.purpose.countsJoinOnAnswer() {
			r.Counters.Joined.Add(1)
		}
		if fromOther && linked != f.group {
			linked = f.group
			linked.linkFrom(ctx)
		}
	}
	return repeat
}

// awaitFlight waits for the answer of a flight, or returns an error of this caller.
func (r *Reader) awaitFlight(ctx context.Context, f *flight, foreign bool) *Answer {
	if f.completed.Load() { // takes precedence over cancellation
		return &f.answer
	}
	if err := ctx.Err(); err != nil { // see group.leaderLeft, which must not depend on ctx.Done
		return &Answer{Err: err}
	}
	if foreign {
		end, ok := loading.Enclosing(ctx).BeginWait(&f.group.Group)
		if !ok {
			return &Answer{Err: errWouldDeadlock}
		}
		defer end()
	}

	select {
	case <-f.done:
		return &f.answer
	case <-ctx.Done():
		return &Answer{Err: ctx.Err()}
	case <-r.Client.Closing:
		return &Answer{Err: base.ErrClosed}
	}
}
