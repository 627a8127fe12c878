package reading

import (
	"context"
	"errors"
	"reflect"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/entry"
	"github.com/go-nearside/nearside/cache/internal/engine/loading"
	"github.com/go-nearside/nearside/cache/internal/engine/tiers"
	"github.com/go-nearside/nearside/cache/internal/lookups"
	"github.com/go-nearside/nearside/cache/internal/mode"
)

// unsharedLoads calls loaders in the caller's goroutine, without a flight, and stores nothing. That is for reads under
// Bypass, for private ones, and for a loader that would deadlock if it waited for a flight.
type unsharedLoads struct {
	*base.Cache
	tiers   *tiers.Tiers
	entries *entry.Converter
	runner  *loading.Runner
}

// ReadNothing answers ops with ErrNotCached, without reading either tier.
func (r *Reader) ReadNothing(ctx context.Context, ops []*Op) {
	r.unshared.read(ctx, &Plan{}, ops, lookups.Shared)
}

// Refuse answers ops with an error.
func (r *Reader) Refuse(ops []*Op, err error) { failOps(ops, err) }

// read answers the ops of a private read, or with lookups.Shared those of a read under Bypass.
func (u *unsharedLoads) read(ctx context.Context, p *Plan, ops []*Op, privacy lookups.Privacy) {
	if err := u.Usable(ctx); err != nil {
		failOps(ops, err)
		return
	}
	if p.Loader == nil {
		for _, op := range ops {
			op.Result = notCached
		}
		return
	}

	var together []*Op
	outer := loading.Enclosing(ctx)
	for _, op := range ops {
		nested, _ := u.runner.IsLoading(outer, op.Key)
		if nested && p.Batch {
			op.Result = u.loadSeparately(ctx, p.Loader, op)
		} else {
			together = append(together, op)
		}
	}
	if len(together) > 0 {
		u.load(ctx, p.Loader, privacy, together...)
	}
}

// load answers ops with one call of the loader.
func (u *unsharedLoads) load(ctx context.Context, loader loading.Loader, privacy lookups.Privacy, ops ...*Op) {
	keys := make([]base.Key, len(ops))
	for i, op := range ops {
		keys[i] = op.Key
		op.pinned = true
	}

	began := u.Now()
	out, err := u.runner.LoadInCaller(ctx, loader, keys, privacy)
	if err != nil {
		failOps(ops, err)
		return
	}
	why := base.WhyMiss
	if privacy != lookups.Shared || out.Verdict.Private {
		why = base.WhyPrivate
	}
	for i, op := range ops {
		result := u.runner.Settle(&out, i)
		op.Result = new(loadedAnswer(result, why, began))
		op.Result.LagLimit = result.LagLimit
		op.Result.lookups = out.Verdict.Absent
	}
}

// separateID identifies the result of a separate load.
type separateID struct {
	cache    *base.Cache
	key      any // the key itself, not a pointer
	bypassed bool
}

// loadSeparately loads a key for one loader, in that loader's goroutine and slot. The result is not stored, because
// the load that could not be awaited will store the key. It is only remembered for that loader, so that rows with
// common ancestors do not cause exponential work.
func (u *unsharedLoads) loadSeparately(ctx context.Context, loader loading.Loader, op *Op) *Answer {
	scope := loading.Enclosing(ctx)
	id := separateID{cache: u.Cache, key: reflect.ValueOf(op.Key).Elem().Interface(), bypassed: mode.Of(ctx).Bypasses()}
	if known, ok := scope.Recall(id); ok {
		return known.(*Answer)
	}

	var a *Answer
	if id.bypassed {
		u.load(ctx, loader, lookups.Shared, op)
		a = op.Result
	} else {
		a = u.loadEntry(ctx, loader, op)
	}

	switch {
	case a.Why == base.WhyPrivate: // the loader may use another context next
	case a.DescribesRow():
		scope.Remember(id, a)
	case errors.Is(a.Err, base.ErrNested):
		a.Err = base.ErrNested // the errors of all paths through a cycle would grow exponentially
		scope.Remember(id, a)
	}
	return a
}

// loadEntry loads a key whose result becomes part of another entry, and so needs a digest, tags and a lag limit.
func (u *unsharedLoads) loadEntry(ctx context.Context, loader loading.Loader, op *Op) *Answer {
	item := new(tiers.Item)
	u.tiers.Begin(item, op.Address)
	lag := u.entries.NewLagCheck(u.Now())
	lag.Add(item, item.DeletePending)
	lag.CheckKeys(ctx)

	u.load(ctx, loader, lookups.Shared, op)
	a := op.Result
	lag.CheckTags(ctx, func(int) (*base.Row, error) { return a.Row, a.Err })
	a.LagLimit = base.Earlier(a.LagLimit, lag.Limit(0))
	a.stamp = item.Stamp

	if a.Err == nil || a.Err == base.ErrNotFound {
		prepareEntry(u.entries, op.Key, a, item.Tags, u.entries.NegativeTTL(false))
	}
	return a
}
