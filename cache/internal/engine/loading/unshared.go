package loading

import (
	"context"
	"time"

	"github.com/go-nearside/nearside/cache/internal/caller"
	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/lookups"
	"github.com/go-nearside/nearside/cache/internal/mode"
)

// This file has the loads that run in the goroutine of their only caller.

// LoadInCaller calls a loader in the current goroutine. An error means that it was not called. A key that an enclosing load is
// loading must be passed alone.
//
// Only a lookups.Private load takes a slot. A transaction already has its connection, which the holders of all slots may be
// waiting for.
func (r *Runner) LoadInCaller(ctx context.Context, loader Loader, keys []base.Key, privacy lookups.Privacy) (Loaded, error) {
	if err := r.Usable(ctx); err != nil {
		return Loaded{}, err
	}
	outer := Enclosing(ctx)
	if _, alone := r.IsLoading(outer, keys[0]); alone {
		return Loaded{}, base.ErrNested
	}

	inTx := mode.Of(ctx).Tx.Open()
	ctx, cancel := context.WithTimeout(ctx, r.Policy.LoadTimeout)
	defer cancel()
	scope := &Scope{Context: ctx, runner: r, keys: keys, outer: outer, recent: true, inTx: inTx, sequential: privacy == lookups.InTransaction}
	if privacy == lookups.Private {
		if err := r.awaitSlot(ctx, scope); err != nil {
			return Loaded{}, err
		}
		defer scope.leaveSlot()
	}

	var out Loaded
	r.run(ctx, scope, loader, func(result Loaded) { out = result })
	return scope.annotate(out), nil
}

// CallInSlot calls f in the current goroutine, as a load of key that holds a slot unless it has a transaction. It does not
// recover a panic. An error means that f was not called. repeats means that the key has already been counted as a request.
func (r *Runner) CallInSlot(ctx context.Context, key base.Key, repeats bool, f func(context.Context)) (lookups.Verdict, error) {
	if err := r.Usable(ctx); err != nil {
		return lookups.Verdict{}, err
	}
	scope := &Scope{Context: ctx, runner: r, keys: []base.Key{key}, outer: Enclosing(ctx), recent: true, repeats: repeats}
	if !r.Lookups.HasTransaction(ctx) {
		if err := r.awaitSlot(ctx, scope); err != nil {
			return lookups.Verdict{}, err
		}
		defer scope.leaveSlot()
	}
	defer scope.ended.Store(true)

	r.countCall(scope)
	began := time.Now()
	caller.Run(scope, caller.Loader, f)
	r.recordDuration(ctx, time.Since(began), nil)
	r.Counters.Loaded.Add(1)
	return r.judge(scope, lookups.Failed), nil // only f knows the outcome
}

// awaitSlot gives a slot to the scope of a load that is not shared.
func (r *Runner) awaitSlot(ctx context.Context, scope *Scope) error {
	ctx, cancel := context.WithTimeout(ctx, r.Policy.LoadTimeout)
	defer cancel()
	release, err := r.acquireSlot(ctx, &Group{Outer: scope.outer})
	if err != nil {
		r.Counters.LoadErrors.Add(uint64(len(scope.keys)))
		return err
	}
	scope.holdSlot(r.Client.Limiter, release)
	return nil
}
