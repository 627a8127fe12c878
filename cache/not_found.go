package cache

import (
	"context"
	"database/sql"
	"errors"
	"log/slog"
	"maps"
	"sync/atomic"
)

// notFoundRules decides which loader errors mean that a row does not exist.
type notFoundRules[K comparable, V any] struct {
	hook func(error) bool // Hooks.NotFound
	log  *slog.Logger

	warnedNoRows, warnedBatch atomic.Bool
}

// possiblyAbsentError wraps a not-found error that is not known to concern the requested row. It is
// not cached, because the row may exist. It also rules out a stale value, because the row may have
// been deleted.
type possiblyAbsentError struct{ error }

func (e possiblyAbsentError) Unwrap() error { return e.error }

func possiblyAbsent(err error) bool {
	_, ok := err.(possiblyAbsentError)
	return ok
}

// absent reports whether a loader's error means that the row does not exist.
func absent(err error) bool {
	_, uncertain := errors.AsType[possiblyAbsentError](err)
	return errors.Is(err, ErrNotFound) && !uncertain && !isPanic(err)
}

func isPanic(err error) bool {
	_, ok := errors.AsType[*PanicError](err)
	return ok
}

// load calls the loader and classifies its errors. A not-found error for a whole batch does not
// identify the missing rows, so the keys are then loaded individually.
func (r *notFoundRules[K, V]) load(scope *loadScope, keys []K, loader Loader[K, V]) (out loaded[K, V]) {
	out.values, out.failed, out.err = splitKeyErrors(loader(scope, keys))
	out.failed = maps.Clone(out.failed) // the original belongs to the loader
	for key, err := range out.failed {
		if err != ErrNotFound && absent(err) && scope.nestedNotFound.Load() {
			err = possiblyAbsentError{err}
		}
		out.failed[key] = r.classify(err)
	}
	out.err = r.classify(out.err)
	switch {
	case !absent(out.err) && !possiblyAbsent(out.err):
	case len(keys) > 1:
		r.warnBatch()
		return r.loadIndividually(scope, keys, loader)
	case absent(out.err) && scope.nestedNotFound.Load():
		r.warnBatch()
		out.err = possiblyAbsentError{out.err}
	}
	return out
}

// loadIndividually repeats a batch key by key. No sample can stand for the rest, because the error may mean
// that one row is missing or that all are.
func (r *notFoundRules[K, V]) loadIndividually(scope *loadScope, keys []K, loader Loader[K, V]) (out loaded[K, V]) {
	out.values, out.failed, _ = splitKeyErrors(loadEach(scope, keys, func(_ context.Context, key K) (V, error) {
		one := r.load(scope, []K{key}, loader)
		return one.of(key)
	}))
	return out
}

func (r *notFoundRules[K, V]) classify(err error) error {
	_, forwarded := errors.AsType[possiblyAbsentError](err)
	switch {
	case err == nil, absent(err), isPanic(err):
		return err
	case forwarded:
		return possiblyAbsentError{err}
	case r.hook != nil && r.hook(err):
		return ErrNotFound
	case errors.Is(err, sql.ErrNoRows):
		if !r.warnedNoRows.Swap(true) {
			r.log.Warn("nearside: loader returned sql.ErrNoRows, which is not cached; return cache.ErrNotFound or set Hooks.NotFound")
		}
		return possiblyAbsentError{err}
	}
	return err
}

func (r *notFoundRules[K, V]) warnBatch() {
	if !r.warnedBatch.Swap(true) {
		r.log.Warn("nearside: batch loader returned a not-found error that does not identify a key, which costs extra loads; " +
			"omit missing keys from the map or use cache.Single")
	}
}

// setNestedNotFound records, if ctx belongs to a loader, whether an ErrNotFound from that loader may
// concern a row of another cache.
func setNestedNotFound(ctx context.Context, nested bool) {
	if scope := enclosingLoad(ctx); scope != nil {
		scope.nestedNotFound.Store(nested)
	}
}
