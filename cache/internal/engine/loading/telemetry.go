package loading

import (
	"context"
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/internal/telemetry"
)

// StartSpan starts the span of a group's load, and returns the context for Load.
func (r *Runner) StartSpan(g *Group, why base.Why, keys int) (ctx context.Context, span telemetry.Span) {
	if g.inBackground() {
		ctx, span = r.Client.Telemetry.StartBehind(g.Context, g.background.trigger, "cache."+string(why))
	} else {
		ctx, span = r.Client.Telemetry.Start(g.Context, "cache.load")
	}
	span.Text(telemetry.CacheName, r.Name)
	span.Int(telemetry.Keys, int64(keys))
	span.Text(telemetry.Why, string(why))
	return ctx, span
}

// recordDuration records a call of the loader, excluding the wait for a slot.
func (r *Runner) recordDuration(ctx context.Context, took time.Duration, err error) {
	if errorType := base.ErrorType(err); errorType != "" {
		r.timer.Record(ctx, took.Seconds(), telemetry.CacheName, r.Name, telemetry.ErrorType, errorType)
	} else {
		r.timer.Record(ctx, took.Seconds(), telemetry.CacheName, r.Name)
	}
}

func (r *Runner) countCall(scope *Scope) {
	keys := uint64(len(scope.keys))
	r.Counters.LoaderCalls.Add(1)
	r.Counters.Loads.Add(keys)
	switch {
	case scope.repeats:
		r.Counters.AuditLoads.Add(keys)
	case !scope.group.inBackground():
		r.Counters.Awaited.Add(keys)
	}
}

// countForeign counts the keys that a loader has returned without being asked, and logs the first.
func (r *Runner) countForeign(keys int) {
	if keys == 0 {
		return
	}
	total := r.Counters.ForeignRows.Add(uint64(keys))
	if total == uint64(keys) {
		r.Log.Warn("nearside: the loader returned keys that were not requested, so callers get ErrNotFound; return rows under the requested keys")
	}
}

// txStall is how long a load inside InTx may take before its likely cause is logged.
const txStall = time.Second

// warnIfStalled logs a warning, once per cache, unless the timer is stopped in time.
func (r *Runner) warnIfStalled() *time.Timer {
	after := min(txStall, r.Policy.LoadTimeout/2)
	warn := func() {
		if r.warnedTx.CompareAndSwap(false, true) {
			r.Log.Warn("nearside: a load inside InTx has stalled, probably because transactions hold all connections of the pool; "+
				"let the loader use the transaction, read a warm cache with cache.OutsideTx, or read before the transaction begins", "after", after.String())
		}
	}
	return time.AfterFunc(after, func() { r.Client.Work.Go(warn) })
}
