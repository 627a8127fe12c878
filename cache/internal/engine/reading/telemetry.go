package reading

import (
	"cmp"
	"context"
	"strconv"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/telemetry"
)

// countMisses counts the flights for which the store has confirmed that it has no usable entry.
func (r *Reader) countMisses(flights []*flight) {
	for _, f := range flights {
		if f.State == store.StateMiss || f.holdsLease() {
			r.Counters.Misses.Add(1)
		}
	}
}

// ageRecorder records how old the served values are.
type ageRecorder struct {
	cache *base.Cache
	timer telemetry.Timer
}

func newAgeRecorder(c *base.Cache) ageRecorder {
	return ageRecorder{cache: c, timer: c.Client.Telemetry.Timer(telemetry.Age)}
}

func (r ageRecorder) record(a *Answer) {
	if a.Loaded == 0 {
		return
	}
	age := max(0, r.cache.Now().Sub(a.Loaded))
	r.timer.Record(context.Background(), age.Seconds(), telemetry.CacheName, r.cache.Name, telemetry.Stale, strconv.FormatBool(a.Stale))
}

// startSpan starts the span of a call that has missed the store for some keys. Hits are not traced.
func (g *group) startSpan(ctx context.Context, c *base.Cache, p *Plan, keys int) context.Context {
	name := "cache.get"
	if p.Batch {
		name = "cache.get_many"
	}
	ctx, span := c.Client.Telemetry.Start(ctx, name)
	if span.Context().IsValid() {
		span.Text(telemetry.CacheName, c.Name)
		span.Int(telemetry.Keys, int64(keys))
		g.span.Store(new(span))
	}
	return ctx
}

// endSpan ends the span of startSpan, if there is one.
func (g *group) endSpan(p *Plan, ops []*Op) {
	span := g.span.Load()
	if span == nil {
		return
	}
	if p.Batch {
		span.End(base.ErrorType(lastFailure(ops)))
		return
	}

	f := ops[0].awaited
	if !f.completed.Load() {
		span.End("canceled")
		return
	}
	a := cmp.Or(ops[0].Result, &f.answer) // they differ after a separate load
	span.Text(telemetry.Tier, a.Tier.String())
	span.Text(telemetry.Why, string(a.Why))
	span.Bool(telemetry.Stale, a.Stale)
	span.End(base.ErrorType(a.Err))
}

func lastFailure(ops []*Op) (err error) {
	for _, op := range ops {
		if op.Result != nil && !op.Result.DescribesRow() {
			err = op.Result.Err
		}
	}
	return err
}

// linkFrom links the span of a caller that has joined the group to that of the group's own caller.
func (g *group) linkFrom(ctx context.Context) {
	if span := g.span.Load(); span != nil {
		telemetry.Link(ctx, span.Context())
	}
}
