package loading

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/tracking"
	"github.com/go-nearside/nearside/cache/internal/loadlimit"
	"github.com/go-nearside/nearside/cache/internal/lookups"
	"github.com/go-nearside/nearside/cache/internal/mode"
	"github.com/go-nearside/nearside/internal/guard"
)

// maxEach limits the concurrent calls of Each.
const maxEach = 16

// Each calls load for n keys, concurrently as far as load slots are free, except in a transaction, which runs one query at a
// time. It returns their errors, with exactly ErrNotFound for a missing row.
func Each(ctx context.Context, n int, load func(i int) error) []error {
	errs := make([]error, n)
	slots := newEachSlots(ctx, n)
	var calls sync.WaitGroup
	for i := range n {
		if err := ctx.Err(); err != nil {
			errs[i] = err
			continue
		}
		slots.take(i)
		calls.Go(func() {
			defer slots.put()
			guard.Run(func() error { return load(i) }, func(err error) {
				if base.IsAbsent(err) {
					err = base.ErrNotFound
				}
				errs[i] = err
			})
		})
	}
	slots.releaseExtra()
	calls.Wait()
	return errs
}

// eachSlots are the load slots of one call of Each: that of the whole load, and extra ones that were idle.
type eachSlots struct {
	limiter *loadlimit.Limiter // nil if the load has no slot
	lookups *lookups.Log       // of the load; nil if there is none
	alone   int                // the number of calls at the beginning that run without another
	held    int
	free    chan struct{} // has an element for each slot that is held but not in use
}

func newEachSlots(ctx context.Context, calls int) *eachSlots {
	s := &eachSlots{held: 1, free: make(chan struct{}, maxEach)}
	s.put()

	scope := Enclosing(ctx)
	if scope != nil {
		s.limiter = scope.limiter
	}
	switch {
	case mode.Of(ctx).Bypasses(), scope.InAudit():
		s.alone = calls
	case scope == nil, scope.runner == nil:
	case !scope.runner.Lookups.Learned(): // the first call shows whether the loader finds a transaction
		s.alone = 1
		s.lookups = &scope.lookups
	case scope.hasTransaction():
		s.alone = calls
	}
	return s
}

// take waits for a slot for call i.
func (s *eachSlots) take(i int) {
	select {
	case <-s.free:
		return
	default:
	}

	concurrent := i > s.alone && !s.lookups.FoundTransaction()
	if concurrent && s.held < maxEach && s.limiter.TryAcquire() {
		s.held++
		return
	}
	<-s.free
}

func (s *eachSlots) put() { s.free <- struct{}{} }

// releaseExtra releases each extra slot as soon as it is idle.
func (s *eachSlots) releaseExtra() {
	for range s.held - 1 {
		<-s.free
		s.limiter.Release()
	}
}

// loadEach loads each key with a separate call.
func loadEach(ctx context.Context, keys []base.Key, load func(base.Key) Loaded) Loaded {
	results := make([]Result, len(keys))
	errs := Each(ctx, len(keys), func(i int) error {
		one := load(keys[i])
		results[i] = one.At(0)
		return results[i].Err
	})
	for i, err := range errs {
		results[i].Err = err
	}
	return Loaded{Results: results}
}

// loadTracked calls the loader once per key, because the reads of a batch cannot be attributed to its keys.
func (r *Runner) loadTracked(scope *Scope, loader Loader) Loaded {
	tracked := *mode.Of(scope)
	tracked.Tracked = true
	if len(scope.keys) == 1 {
		return r.loadRecorded(scope, &tracked, loader, scope.keys[0])
	}

	var foreign atomic.Int64
	out := loadEach(scope, scope.keys, func(key base.Key) Loaded {
		one := r.loadRecorded(scope, &tracked, loader, key)
		foreign.Add(int64(one.Foreign))
		return one
	})
	out.Foreign = int(foreign.Load())
	return out
}

// loadRecorded loads one key of a load in a scope of its own, which records the loader's reads.
func (r *Runner) loadRecorded(whole *Scope, tracked *mode.Mode, loader Loader, key base.Key) Loaded {
	reads := tracking.NewRecorder(r.Cache)
	scope := &Scope{Context: whole, outer: whole, depth: whole.depth, mode: tracked, recent: whole.recent, reads: reads}
	out := r.classifier.load(scope, loader, []base.Key{key})
	reads.Finish()
	if scope.askedRecent.Load() {
		whole.askedRecent.Store(true)
	}

	out.reads = reads
	out.lagLimit = scope.lagLimit.Load()
	if out.Err == nil {
		out.Results[0].Reads = reads
		out.Results[0].LagLimit = out.lagLimit
	}
	return out
}
