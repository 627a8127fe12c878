package engine

import (
	"cmp"
	"context"
	"strconv"
	"time"

	"github.com/go-nearside/nearside/cache/internal/keys"
	"github.com/go-nearside/nearside/cache/internal/loadlimit"
	"github.com/go-nearside/nearside/internal/telemetry"
)

func (e *Engine) recordAge(a *Answer) {
	if a.Loaded != 0 {
		age := time.Duration(max(0, e.rt.Clock.Now()-a.Loaded))
		e.ageTimer.Record(context.Background(), age.Seconds(), telemetry.CacheName, e.Name, telemetry.Stale, strconv.FormatBool(a.Stale))
	}
}

// recordLoad records a call of the loader, excluding the wait for a slot.
func (e *Engine) recordLoad(ctx context.Context, took time.Duration, err error) {
	if kind := kindOf(err); kind != "" {
		e.loadTimer.Record(ctx, took.Seconds(), telemetry.CacheName, e.Name, telemetry.ErrorType, kind)
	} else {
		e.loadTimer.Record(ctx, took.Seconds(), telemetry.CacheName, e.Name)
	}
}

// startReadSpan starts the span of a call that has missed the store for some keys. Hits are not traced.
func (e *Engine) startReadSpan(ctx context.Context, p *Plan, g *loadGroup, keys int) context.Context {
	name := "cache.get"
	if p.Batch {
		name = "cache.get_many"
	}
	ctx, span := e.rt.Telemetry.Start(ctx, name)
	if span.Context().IsValid() {
		span.Text(telemetry.CacheName, e.Name)
		span.Int(telemetry.Keys, int64(keys))
		g.readSpan.Store(new(span))
	}
	return ctx
}

func endReadSpan(p *Plan, g *loadGroup, ops []*Op) {
	span := g.readSpan.Load()
	switch f := ops[0].awaited; {
	case span == nil:
	case p.Batch:
		var failure error
		for _, op := range ops {
			if op.Result != nil && !op.Result.describesRow() {
				failure = op.Result.Err
			}
		}
		span.End(kindOf(failure))
	case f.completed.Load():
		a := cmp.Or(ops[0].Result, &f.answer) // they differ after a separate load
		span.Text(telemetry.Tier, a.Tier.String())
		span.Text(telemetry.Why, string(a.Why))
		span.Bool(telemetry.Stale, a.Stale)
		span.End(kindOf(a.Err))
	default:
		span.End("canceled")
	}
}

func (e *Engine) startLoadSpan(g *loadGroup, why Why, keys int) (ctx context.Context, span telemetry.Span) {
	if g.refresh != nil {
		ctx, span = e.rt.Telemetry.StartBehind(g.ctx, g.refresh.trigger, "cache."+string(why))
	} else {
		ctx, span = e.rt.Telemetry.Start(g.ctx, "cache.load")
	}
	span.Text(telemetry.CacheName, e.Name)
	span.Int(telemetry.Keys, int64(keys))
	span.Text(telemetry.Why, string(why))
	return ctx, span
}

var errorKinds = []telemetry.Known{
	{Err: ErrClosed, Kind: "closed"}, {Err: loadlimit.ErrOverloaded, Kind: "overloaded"}, {Err: ErrUnavailable, Kind: "unavailable"}, {Err: ErrCodec, Kind: "codec"},
	{Err: keys.ErrBadKey, Kind: "bad_key"}, {Err: ErrNested, Kind: "nested"},
}

// kindOf returns the error.type attribute of an error. "Not found" is not an error.
func kindOf(err error) string {
	switch {
	case err == nil || absent(err) || possiblyAbsent(err):
		return ""
	case isPanic(err):
		return "panic"
	}
	return telemetry.KindOf(err, errorKinds)
}
