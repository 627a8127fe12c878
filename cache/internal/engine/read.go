package engine

import (
	"context"

	"github.com/go-nearside/nearside/cache/internal/caller"
	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/loading"
	"github.com/go-nearside/nearside/cache/internal/engine/reading"
	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/cache/internal/mode"
	"github.com/go-nearside/nearside/internal/barrier"
)

// LocalFor returns the local tier, or nil if a read with ctx must not use it. The caller finds an entry there and
// compares its key, which needs the key's type, and then calls Reader.Serves. It passes lagging entries to
// Reader.ObserveHit, and all of its hits if observed is set.
func (e *Engine) LocalFor(ctx context.Context) (tier *local.Tier, observed bool) {
	m := mode.Of(ctx)
	if m == mode.Default && !barrier.Used() {
		return e.Modes.served.Load(), false
	}
	if m.Bypasses() || e.Client.LevelOf(ctx, m) != base.LevelOrdinary {
		return nil, false
	}
	return e.Modes.served.Load(), m.Tracked || m.Consistent // the last is a loader under OpenLocal
}

// Read sets the Result of each op. Their keys are distinct and were not served by the local tier. The cache's mode
// decides which reads that takes:
//
//	on       the planned read, whose hits may be audited
//	shadow   the planned read, and then an uncached one unless the first has called the loader
//	off      an uncached read
func (e *Engine) Read(ctx context.Context, p *reading.Plan, ops ...*reading.Op) {
	ctx = e.Immediate(ctx)
	bypasses := e.Reader.MustBypass(ctx)
	switch {
	case !bypasses:
		e.readInMode(ctx, p, ops)
		bypasses = e.Reader.MustBypass(ctx) // that read may have been the first to show it
	case e.FillsWithoutScope(ctx):
		if !e.Reader.Locate(ops) {
			return
		}
		e.readTrial(ctx, p, ops)
	}
	if bypasses {
		e.NoteOtherCaller(caller.Of(ctx).Roles())
		loading.RecorderOf(ctx).RecordUncached()
		e.Reader.Read(mode.With(ctx, func(m *mode.Mode) { m.Bypass = true }), p, ops)
	}
}

// FillsWithoutScope reports whether a caller that is not a reader fills the cache all the same. In shadow mode, it gets the result
// of the source anyway, and a test expects entries.
func (e *Engine) FillsWithoutScope(ctx context.Context) bool {
	return e.Rollout() == base.RolloutShadow && caller.Of(ctx).Roles() == 0 && !mode.Of(ctx).Bypasses()
}

func (e *Engine) readInMode(ctx context.Context, p *reading.Plan, ops []*reading.Op) {
	switch rollout := e.Rollout(); {
	case rollout == base.RolloutOn, e.readsSourceAnyway(ctx, p):
		e.Reader.Read(ctx, p, ops)
		if p.Loader != nil {
			e.Auditor.AuditResults(ctx, ops)
		}
	case e.Kind.Authoritative:
		e.Reader.Refuse(ops, suspendedError{})
	case p.Loader == nil:
		e.Reader.ReadNothing(ctx, ops)
	case rollout == base.RolloutShadow && e.Auditor.Delegate() != nil: // the caller of a wrapped function audits the hit
		e.readTrial(ctx, p, ops)
	case rollout == base.RolloutShadow:
		e.readShadow(ctx, p, ops) // calls Observe itself
		return
	default:
		e.readUncached(ctx, p, reading.Off, ops)
	}
	e.Reader.ObserveAll(ctx, ops)
}

// suspendedError is the result of an authoritative cache that is off, because a miss would claim that there is no value.
type suspendedError struct{}

func (suspendedError) Error() string { return "another process reads the feed of this cache" }
func (suspendedError) Unwrap() error { return base.ErrUnavailable }

// readsSourceAnyway reports whether a read skips both tiers in every mode.
func (e *Engine) readsSourceAnyway(ctx context.Context, p *reading.Plan) bool {
	m := mode.Of(ctx)
	if m.Bypasses() {
		return true
	}
	if p.Loader == nil {
		return false
	}
	return p.Purpose == reading.Direct || e.Client.LevelOf(ctx, m) == base.LevelSource
}

// readUncached answers ops with loads that begin from now on. That needs no invalidation to be correct, and neither the
// bus nor the store.
func (e *Engine) readUncached(ctx context.Context, p *reading.Plan, purpose reading.Purpose, ops []*reading.Op) {
	if len(ops) > 0 {
		e.Reader.Read(ctx, &reading.Plan{Purpose: purpose, Loader: p.Loader, Batch: p.Batch, LoadedAfter: e.Now()}, ops)
	}
}

// readShadow answers ops with the loader's results, and compares those with the hits.
func (e *Engine) readShadow(ctx context.Context, p *reading.Plan, ops []*reading.Op) {
	began := e.Now()
	if !e.Reader.Locate(ops) {
		return
	}
	e.readTrial(ctx, p, ops)

	var tried, repeated []*reading.Op
	for _, op := range ops {
		a := op.Result
		if justLoaded := a.Tier == base.TierLoader && a.Loaded >= began; justLoaded {
			e.Reader.Observe(ctx, op.Key, a)
			op.Result = shadowAnswer(a)
			continue
		}
		tried = append(tried, op)
		repeated = append(repeated, op.Again())
	}
	e.readUncached(ctx, p, reading.Shadow, repeated)

	for i, op := range tried {
		cached, loaded := op.Result, repeated[i].Result
		op.Result = shadowAnswer(loaded)

		observed := loaded
		if cached.Why == base.WhyHit && loaded.Why != base.WhyPrivate {
			if current := e.Auditor.AuditLoaded(ctx, cached.Row, loaded); current {
				observed = cached // an enclosing load can depend on the equal entry
			}
		}
		e.Reader.Observe(ctx, op.Key, observed)
	}
}

// readTrial answers ops as if the cache were on.
func (e *Engine) readTrial(ctx context.Context, p *reading.Plan, ops []*reading.Op) {
	missed := e.Reader.ReadLocal(ctx, p, ops)
	if len(missed) == 0 {
		return
	}
	planned := p.Purpose
	p.Purpose = reading.Trial
	e.Reader.Read(ctx, p, missed)
	p.Purpose = planned // the next part of a batch may find another mode
}

// shadowAnswer returns a loaded answer with the value from before the codec, which still has its transient fields.
func shadowAnswer(a *reading.Answer) *reading.Answer {
	out := &reading.Answer{Row: a.Source, Tier: a.Tier, Why: base.WhyShadow, Loaded: a.Loaded}
	if out.Row == nil {
		out.Err = a.Err
	}
	return out
}
