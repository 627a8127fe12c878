package engine

import (
	"context"
	"database/sql"
	"errors"
	"runtime/pprof"
	"sync"
	"time"

	"github.com/go-nearside/nearside/cache/internal/loadlimit"
	"github.com/go-nearside/nearside/cache/internal/mode"
	"github.com/go-nearside/nearside/internal/guard"
)

// Loader calls the application's loader.
type Loader interface {
	Load(ctx context.Context, keys []Key) Loaded
}

// Loaded is the result of a loader call.
type Loaded struct {
	Results []Result // one per key, unless Err is set
	Err     error    // of all keys
	Foreign int      // the number of keys that were returned but not requested
	Own     bool     // it comes from the cache's own loader, rather than that of a Fetch

	reads *recorder // with Err, for a single key
}

// Result is a loader's row or error for one key.
type Result struct {
	Row *Row
	Err error

	reads *recorder // nil unless dependencies are tracked
}

func (l *Loaded) at(i int) Result {
	if l.Err != nil {
		return Result{Err: l.Err, reads: l.reads}
	}
	return l.Results[i]
}

// callLoader acquires a slot and runs the loader in another goroutine, so that a loader that ignores its context
// cannot hold the callers beyond LoadTimeout. The loader keeps the slot until it returns (design rules 8 and 12).
func (e *Engine) callLoader(ctx context.Context, g *loadGroup, scope *loadScope, keys []Key) Loaded {
	if err := ctx.Err(); err != nil {
		return Loaded{Err: err}
	}
	ctx, cancel := context.WithTimeout(ctx, e.policy.LoadTimeout)
	defer cancel()
	limiter, release := e.rt.Limiter, g.takeSlot()
	if release == nil {
		release = g.outer.shareSlot(limiter)
	}
	if release == nil {
		acquired, err := limiter.Acquire(ctx, &g.priority)
		if err != nil {
			return Loaded{Err: err}
		}
		if acquired {
			release = limiter.Release
		}
	}
	scope.release = release
	scope.slotUsers.Store(1)
	scope.Context, scope.engine, scope.keys, scope.limiter = g.values.Retain(ctx, g.caller), e, keys, limiter
	scope.group, scope.outer, scope.inTx = g, g.outer, g.inTx
	done := make(chan Loaded, 1)
	if e.rt.Closed.Load() || !e.rt.Loaders.Go(func() { // Close frees all slots, which must not start the queued loads
		defer scope.leaveSlot()
		pprof.SetGoroutineLabels(ctx)
		e.runLoader(ctx, scope, g.loader, func(out Loaded) { done <- out })
	}) {
		scope.leaveSlot()
		return Loaded{Err: ErrClosed}
	}
	select {
	case out := <-done:
		if n := uint64(out.Foreign); n > 0 && e.Counters.ForeignRows.Add(n) == n {
			e.log.Warn("nearside: the loader returned keys that were not requested, so callers get ErrNotFound; return rows under the requested keys")
		}
		return out
	case <-ctx.Done():
		return Loaded{Err: &loadTimeout{e.policy.LoadTimeout, ctx.Err()}}
	case <-e.rt.Closing:
		return Loaded{Err: ErrClosed}
	}
}

// runLoader calls the loader in the current goroutine and passes the result to done, even if the loader panics or
// calls runtime.Goexit. ctx is for telemetry.
func (e *Engine) runLoader(ctx context.Context, scope *loadScope, loader Loader, done func(Loaded)) {
	defer scope.ended.Store(true)
	if scope.outer != nil {
		scope.depth = scope.outer.depth + 1
	}
	if scope.depth > MaxDepth {
		done(Loaded{Err: errTooDeep})
		return
	}
	mode.Loaders.Add(1)
	defer mode.Loaders.Add(-1)
	e.Counters.LoaderCalls.Add(1)
	if e.Counters.Loads.Add(uint64(len(scope.keys))); scope.repeats {
		e.Counters.AuditLoads.Add(uint64(len(scope.keys)))
	} else if !scope.group.inBackground() {
		e.Counters.Awaited.Add(uint64(len(scope.keys)))
	}
	if scope.inTx && !e.warnedTx.Load() {
		defer e.warnIfStalled().Stop()
	}
	var out Loaded
	began := time.Now()
	guard.Run(func() error {
		if e.policy.TrackDependencies && !mode.Of(scope).Bypasses() {
			out = e.loadTracked(scope, loader)
		} else {
			out = e.loadAndClassify(scope, loader, scope.keys)
		}
		return nil
	}, func(panicked error) {
		if panicked != nil {
			out.Err = panicked
		}
		if out.Err == nil && scope.limiter != nil {
			e.loads.observe(time.Since(began))
		}
		e.recordLoad(ctx, time.Since(began), out.Err)
		done(out)
	})
}

// txStall is how long a load inside InTx may take before its likely cause is logged.
const txStall = time.Second

// warnIfStalled logs a warning, once per cache, unless the timer is stopped in time.
func (e *Engine) warnIfStalled() *time.Timer {
	after := min(txStall, e.policy.LoadTimeout/2)
	return time.AfterFunc(after, func() {
		e.rt.Work.Go(func() {
			if !e.warnedTx.Swap(true) {
				e.log.Warn("nearside: a load inside InTx has stalled, probably because transactions hold all connections of the pool; "+
					"let the loader use the transaction, read a warm cache with cache.OutsideTx, or read before the transaction begins", "after", after.String())
			}
		})
	})
}

// loadAndClassify calls the loader and decides which errors mean that a row does not exist. A not-found error for a
// whole batch may mean that one row is missing or that all are, so the keys are then loaded individually.
func (e *Engine) loadAndClassify(scope *loadScope, loader Loader, keys []Key) Loaded {
	out := loader.Load(scope, keys)
	e.noteReloadable(&out)
	for i := range out.Results {
		if err := out.Results[i].Err; err != nil && err != ErrNotFound {
			if absent(err) && scope.nestedNotFound.Load() {
				err = possiblyAbsentError{err}
			}
			out.Results[i].Err = e.classify(err)
		}
	}
	switch out.Err = e.classify(out.Err); {
	case !absent(out.Err) && !possiblyAbsent(out.Err):
	case len(keys) > 1:
		e.warnBatch()
		return loadEach(scope, keys, func(key Key) Loaded { return e.loadAndClassify(scope, loader, []Key{key}) })
	case absent(out.Err) && scope.nestedNotFound.Load():
		e.warnBatch()
		out.Err = possiblyAbsentError{out.Err}
	}
	return out
}

func (e *Engine) classify(err error) error {
	if err == nil || absent(err) || isPanic(err) {
		return err
	}
	if errors.Is(err, errTooDeep) {
		return errTooDeep // without the key of every level
	}
	switch _, forwarded := errors.AsType[possiblyAbsentError](err); {
	case forwarded:
		return possiblyAbsentError{err}
	case e.values.NotFound != nil && e.values.NotFound(err):
		return ErrNotFound
	case errors.Is(err, sql.ErrNoRows):
		if !e.warnedNoRows.Swap(true) {
			e.log.Warn("nearside: loader returned sql.ErrNoRows, which is not cached; return cache.ErrNotFound or set Hooks.NotFound")
		}
		return possiblyAbsentError{err}
	}
	return err
}

func (e *Engine) warnBatch() {
	if !e.warnedBatch.Swap(true) {
		e.log.Warn("nearside: batch loader returned a not-found error that does not identify a key, which costs extra loads; " +
			"omit missing keys from the map or use cache.Single")
	}
}

// loadEach loads each key with a separate call.
func loadEach(ctx context.Context, keys []Key, load func(Key) Loaded) Loaded {
	results := make([]Result, len(keys))
	for i, err := range Each(ctx, len(keys), func(i int) error {
		one := load(keys[i])
		results[i] = one.at(0)
		return results[i].Err
	}) {
		results[i].Err = err
	}
	return Loaded{Results: results}
}

// maxEach limits the concurrent calls of Each.
const maxEach = 16

// Each calls load for n keys, concurrently as far as load slots are free. It returns their errors, with exactly
// ErrNotFound for a missing row.
func Each(ctx context.Context, n int, load func(i int) error) []error {
	var limiter *loadlimit.Limiter
	if scope := enclosingLoad(ctx); scope != nil {
		limiter = scope.limiter
	}
	errs, concurrent := make([]error, n), !mode.Of(ctx).Bypasses() && !enclosingLoad(ctx).inAudit()
	free, held := make(chan struct{}, maxEach), 1 // free has the slots that are held but not in use
	free <- struct{}{}                            // the slot of the whole load
	var calls sync.WaitGroup
	for i := range n {
		if errs[i] = ctx.Err(); errs[i] != nil {
			continue
		}
		select {
		case <-free:
		default:
			if held < maxEach && concurrent && limiter.TryAcquire() {
				held++
			} else {
				<-free
			}
		}
		calls.Go(func() {
			defer func() { free <- struct{}{} }()
			guard.Run(func() error { return load(i) }, func(err error) {
				if errs[i] = err; absent(err) {
					errs[i] = ErrNotFound
				}
			})
		})
	}
	for ; held > 1; held-- { // releases each extra slot as soon as it is idle
		<-free
		limiter.Release()
	}
	calls.Wait()
	return errs
}
