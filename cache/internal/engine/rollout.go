package engine

import (
	"context"
	"slices"
	"sync/atomic"

	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/cache/internal/mode"
)

// A cache's rollout mode changes only which reads a call consists of:
//
//	on       the ordinary read
//	shadow   the ordinary read, and then an uncached one unless the first has called the loader
//	off      an uncached read, which is shared like any other with Plan.LoadedAfter
//
// Writes and invalidations are the same in every mode, so a switch has nothing to clear or to announce.

// Rollout is a cache.Mode. Package mode, in contrast, has the settings of a single call.
type Rollout uint8

const (
	RolloutOn Rollout = iota
	RolloutShadow
	RolloutOff
)

type rolloutState struct {
	current atomic.Uint32
	served  atomic.Pointer[local.Tier] // Engine.Local while the cache is on, so that a hit needs no further check

	// These fields are guarded by Runtime.rollouts.
	isIndex bool
	indexes []*Engine
}

// Rollout returns the current mode.
func (e *Engine) Rollout() Rollout { return Rollout(e.rollout.current.Load()) }

// SetRollout sets the mode, and reports whether that has changed it. An index ignores it.
func (e *Engine) SetRollout(r Rollout) (changed bool) {
	e.rt.rollouts.Lock()
	defer e.rt.rollouts.Unlock()
	before := e.Rollout()
	if !e.rollout.isIndex {
		e.setRolloutLocked(r)
	}
	return e.Rollout() != before
}

// AddIndex makes an index of this cache follow its mode.
func (e *Engine) AddIndex(index *Engine) {
	e.rt.rollouts.Lock()
	defer e.rt.rollouts.Unlock()
	index.rollout.isIndex, e.rollout.indexes = true, append(slices.DeleteFunc(e.rollout.indexes, (*Engine).Stopped), index)
	e.setRolloutLocked(e.Rollout())
}

// IsIndex reports whether the mode follows that of another cache.
func (e *Engine) IsIndex() bool {
	e.rt.rollouts.Lock()
	defer e.rt.rollouts.Unlock()
	return e.rollout.isIndex
}

func (e *Engine) openIndexes() []*Engine {
	e.rt.rollouts.Lock()
	defer e.rt.rollouts.Unlock()
	return slices.DeleteFunc(slices.Clone(e.rollout.indexes), (*Engine).Stopped)
}

func (e *Engine) setRolloutLocked(r Rollout) {
	tier, ofIndexes := e.Local, RolloutOn
	if r != RolloutOn {
		tier = nil
		ofIndexes = RolloutOff // their entries become outdated without an invalidation, so comparing them proves nothing
	}
	e.rollout.current.Store(uint32(r))
	e.rollout.served.Store(tier)
	for _, index := range e.rollout.indexes {
		index.setRolloutLocked(ofIndexes)
	}
}

// rolloutFor returns the mode of a read. One that goes to the source anyway is not affected.
func (e *Engine) rolloutFor(ctx context.Context, m *mode.Mode, p *Plan) Rollout {
	r := e.Rollout()
	if r == RolloutOn || m.Bypasses() || p.Loader != nil && (p.LoadedAfter != 0 || e.rt.levelOf(ctx, m) == levelSource) {
		return RolloutOn
	}
	if p.Loader == nil {
		return RolloutOff
	}
	return r
}

// readUncached answers ops with loads that begin from now on. That needs no invalidation to be correct, and neither the
// bus nor the store.
func (e *Engine) readUncached(ctx context.Context, m *mode.Mode, p *Plan, r Rollout, ops []*Op) {
	if p.Loader == nil {
		e.loadUnshared(ctx, p, ops) // ErrNotCached
	} else if len(ops) > 0 {
		e.read(ctx, m, &Plan{Loader: p.Loader, Batch: p.Batch, LoadedAfter: e.rt.Clock.Now(), rollout: r}, ops)
	}
}

// readShadow answers ops with the loader's results, and compares those with the hits.
func (e *Engine) readShadow(ctx context.Context, m *mode.Mode, p *Plan, ops []*Op) {
	began, level := e.rt.Clock.Now(), e.rt.levelOf(ctx, m)
	if !e.prepare(p, ops, level) {
		return
	}
	if missed := e.serveLocal(ctx, p, ops, level); len(missed) > 0 {
		p.trial = true
		e.read(ctx, m, p, missed)
		p.trial = false
	}
	var served, repeated []*Op
	for _, op := range ops {
		if a := op.Result; a.Tier == TierLoader && a.Loaded >= began {
			e.Observe(ctx, op.Key, a, false)
			op.Result = shadowAnswer(a)
		} else {
			op.pinned = true
			served, repeated = append(served, op), append(repeated, &Op{Key: op.Key, Physical: op.Physical, Hash: op.Hash})
		}
	}
	e.readUncached(ctx, m, p, RolloutShadow, repeated)
	for i, op := range served {
		cached, loaded := op.Result, repeated[i].Result
		if op.Result = shadowAnswer(loaded); cached.Why == WhyHit && e.auditShadow(ctx, cached.Row, loaded) {
			loaded = cached // an enclosing load can depend on the equal entry
		}
		e.Observe(ctx, op.Key, loaded, false)
	}
}

// serveLocal answers the ops that would have been local hits if the cache were on, and returns the others.
func (e *Engine) serveLocal(ctx context.Context, p *Plan, ops []*Op, level level) (missed []*Op) {
	if e.Local == nil || level != levelOrdinary {
		return ops
	}
	var due []*Row
	for _, op := range ops {
		row := e.Local.Find(op.Hash, e.Local.Now())
		if row == nil || !e.keys.Equal(e.keys.Of(row), op.Key) || !Serves(ctx, row) {
			missed = append(missed, op)
		} else if op.Result = new(LocalAnswer(row)); e.ClaimRefresh(row, op.Hash) {
			due = append(due, row)
		}
	}
	e.Local.CountHits(len(ops) - len(missed))
	e.Refresh(ctx, p.Loader, due)
	return missed
}

// shadowAnswer returns a loaded answer with the value from before the codec, whose defects must not reach callers yet.
func shadowAnswer(a *Answer) *Answer {
	out := &Answer{Row: a.source, Tier: a.Tier, Why: WhyShadow, Loaded: a.Loaded}
	if out.Row == nil {
		out.Err = a.Err
	}
	return out
}

// Uncached reports whether an answer comes from the loader because its cache is not on.
func (a *Answer) Uncached() bool { return a.Why == WhyShadow || a.Why == WhyOff }
