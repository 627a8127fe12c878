package engine

import (
	"context"
	"errors"
	"reflect"
	"sync/atomic"

	"github.com/go-nearside/nearside/internal/detach"
)

// A refresh runs without a caller's context. A loader that takes the tenant from there finds no rows, so a
// refresh that finds nothing only removes the entry, and the next caller's load decides. The loads that its loader
// starts in other caches lack that context too, so their failures and empty results are neither stored nor given to
// callers. Those of an audit are never stored; see Plan.audit.

var errNilContext = errors.New("Hooks.BackgroundContext returned nil")

// backgroundLoader returns the loader for refreshes and audits.
func (e *Engine) backgroundLoader() Loader {
	if e.values.BackgroundContext == nil {
		return e.loader
	}
	return keyContextLoader{e}
}

// keyContextLoader loads each key with its context from Hooks.BackgroundContext.
type keyContextLoader struct{ e *Engine }

func (l keyContextLoader) Load(ctx context.Context, keys []Key) Loaded {
	if len(keys) > 1 {
		return loadEach(ctx, keys, func(key Key) Loaded { return l.Load(ctx, []Key{key}) })
	}
	values := l.e.values.BackgroundContext(ctx, keys[0])
	if values == nil {
		return Loaded{Err: errNilContext}
	}
	return l.e.loader.Load(detach.WithValues(ctx, values), keys)
}

// distrustRefresh reports whether the result of a refresh must not be stored, because it may be due to a missing
// context. It warns if a caller's load contradicts such a result.
func (e *Engine) distrustRefresh(f *flight, a *Answer) bool {
	if e.refreshes == nil || e.loader == nil {
		return false
	}
	nothing := e.foundNothing(a)
	if f.group.refresh == nil {
		if !nothing && e.refreshes.doubts.contradicted(f.Hash, f.Stamp.Key) {
			e.log.Warn("nearside: a background refresh found nothing, but a caller's load found the row; " +
				"if the loader needs context values such as a tenant, set Hooks.BackgroundContext")
		}
		return false
	}
	if nothing && a.Err == nil { // an empty list is suspect only if it was not empty before
		last := e.Local.Last(f.Hash)
		nothing = e.values.BackgroundContext == nil && last != nil && !isEmpty(e.values.Of(last))
	}
	if nothing {
		generation := f.Stamp.Key
		if e.copies != nil {
			generation++ // the copy is evicted again once the entry has left the store
		}
		e.refreshes.doubts.record(f.Hash, generation)
	}
	return nothing
}

// foundNothing reports whether a load has failed, or has found no row or an empty value.
func (e *Engine) foundNothing(a *Answer) bool { return a.Err != nil || isEmpty(e.values.Of(a.Row)) }

// lacksContext reports whether s, which may be nil, is part of a background load without Hooks.BackgroundContext.
func (s *loadScope) lacksContext() bool {
	for ; s != nil; s = s.outer {
		if s.group.inBackground() && s.engine.loader != nil { // otherwise it has the context of a Fetch
			return s.engine.values.BackgroundContext == nil
		}
	}
	return false
}

// isEmpty reports whether a value is a nil pointer, or an empty slice or map.
func isEmpty(v reflect.Value) bool {
	switch v.Kind() {
	case reflect.Slice, reflect.Map:
		return v.Len() == 0
	case reflect.Pointer:
		return v.IsNil()
	}
	return false
}

// refreshDoubts remembers some keys for which a refresh found nothing.
type refreshDoubts struct {
	slots  [64]atomic.Pointer[refreshDoubt]
	warned atomic.Bool
}

type refreshDoubt struct {
	hash       uint64
	generation uint32 // a later one means that the row was invalidated, so it may really have changed
}

func (d *refreshDoubts) record(hash uint64, generation uint32) {
	d.slots[hash%uint64(len(d.slots))].Store(&refreshDoubt{hash, generation})
}

// contradicted reports, at most once, whether a row that was loaded under a generation was missing in a refresh.
func (d *refreshDoubts) contradicted(hash uint64, generation uint32) bool {
	doubt := d.slots[hash%uint64(len(d.slots))].Load()
	return doubt != nil && doubt.hash == hash && int32(generation-doubt.generation) <= 0 && !d.warned.Swap(true)
}
