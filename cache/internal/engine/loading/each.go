package loading

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/tracking"
	"github.com/go-nearside/nearside/cache/internal/loadlimit"
	"github.com/go-nearside/nearside/cache/internal/mode"
	"github.com/go-nearside/nearside/internal/guard"
)

// maxEach limits the concurrent calls of Each.
const maxEach = 16

// Each calls load for n keys, concurrently as far as load slots are free. It returns their errors, with exactly
// ErrNotFound for a missing row.
func Each(ctx context.Context, n int, load func(ctx context.Context, i int) error) []error {
	errs := make([]error, n)
	slots := newEachSlots(ctx)
	var calls sync.WaitGroup
	var transaction turn
	for i := range n {
		if err := ctx.Err(); err != nil {
			errs[i] = err
			continue
		}
		slots.take()
		calls.Go(func() {
			defer slots.put()
			guard.Run(func() (err error) {
				refused := transaction.run(ctx, func(ctx context.Context) { err = load(ctx, i) })
				return cmp.Or(refused, err)
			}, func(err error) {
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
	most    int
	held    int
	free    chan struct{} // has an element for each slot that is held but not in use
}

func newEachSlots(ctx context.Context) *eachSlots {
	s := &eachSlots{most: maxEach, held: 1, free: make(chan struct{}, maxEach)}
	s.put()

	scope := Enclosing(ctx)
	if scope != nil {
		s.limiter = scope.limiter
	}
	inTransaction := scope != nil && scope.sequential
	if mode.Of(ctx).Bypasses() || scope.InAudit() || inTransaction {
		s.most = 1
	}
	return s
}

// take waits for a slot.
func (s *eachSlots) take() {
	select {
	case <-s.free:
		return
	default:
	}

	if s.held < s.most && s.limiter.TryAcquire() {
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
func loadEach(ctx context.Context, keys []base.Key, load func(context.Context, base.Key) Loaded) Loaded {
	results := make([]Result, len(keys))
	errs := Each(ctx, len(keys), func(ctx context.Context, i int) error {
		one := load(ctx, keys[i])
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
	out := loadEach(scope, scope.keys, func(ctx context.Context, key base.Key) Loaded {
		one := r.loadRecorded(ctx, &tracked, loader, key)
		foreign.Add(int64(one.Foreign))
		return one
	})
	out.Foreign = int(foreign.Load())
	return out
}

// loadRecorded loads one key of a load in a scope of its own, which records the loader's reads.
func (r *Runner) loadRecorded(ctx context.Context, tracked *mode.Mode, loader Loader, key base.Key) Loaded {
	whole := Enclosing(ctx)
	reads := tracking.NewRecorder(r.Cache)
	scope := &Scope{Context: ctx, outer: whole, depth: whole.depth, mode: tracked, recent: whole.recent, reads: reads}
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
