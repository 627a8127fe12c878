package reading

import (
	"reflect"
	"sync/atomic"
)

// A refresh runs without a caller's context. A loader that takes the tenant from there finds no rows, so a
// refresh that finds nothing only removes the entry, and the next caller's load decides. The loads that its loader
// starts in other caches lack that context too, so their failures and empty results are neither stored nor given to
// callers; see Answer.suspect. Those of an audit are never stored; see forAudit.

// distrustRefresh reports whether the result of a refresh must not be stored, because it may be due to a missing
// context. It warns if a caller's load contradicts such a result.
func (fl *filler) distrustRefresh(f *flight, a *Answer) bool {
	if !fl.Kind.Refreshes || !fl.Kind.LoadsInBackground {
		return false
	}
	if !f.isRefresh() {
		if !fl.foundNothing(a) && fl.emptyRefreshes.contradicted(f.Hash, f.Stamp.Key) {
			fl.Log.Warn("nearside: a background refresh found nothing, but a caller's load found the row; " +
				"if the loader needs context values such as a tenant, set Hooks.BackgroundContext")
		}
		return false
	}
	if !fl.isSuspect(f, a) {
		return false
	}

	generation := f.Stamp.Key
	if fl.Kind.KeepsCopies {
		generation++ // the copy is evicted again once the entry has left the store
	}
	fl.emptyRefreshes.record(f.Hash, generation)
	return true
}

// isSuspect reports whether a refresh has found no row, or an empty value in place of one that was not empty.
func (fl *filler) isSuspect(f *flight, a *Answer) bool {
	if a.Err != nil {
		return true
	}
	if !isEmpty(fl.Values.Of(a.Row)) || fl.Values.BackgroundContext != nil {
		return false
	}
	last := fl.tiers.Local.Last(f.Hash)
	return last != nil && !isEmpty(fl.Values.Of(last))
}

// foundNothing reports whether a load has failed, or has found no row or an empty value.
func (fl *filler) foundNothing(a *Answer) bool { return a.Err != nil || isEmpty(fl.Values.Of(a.Row)) }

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

// emptyRefreshes remembers some keys for which a refresh found nothing.
type emptyRefreshes struct {
	slots  [64]atomic.Pointer[emptyRefresh]
	warned atomic.Bool
}

type emptyRefresh struct {
	hash       uint64
	generation uint32 // a later one means that the row was invalidated, so it may really have changed
}

func (e *emptyRefreshes) slot(hash uint64) *atomic.Pointer[emptyRefresh] {
	return &e.slots[hash%uint64(len(e.slots))]
}

func (e *emptyRefreshes) record(hash uint64, generation uint32) {
	e.slot(hash).Store(&emptyRefresh{hash: hash, generation: generation})
}

// contradicted reports, at most once, whether a row that was loaded under a generation was missing in a refresh.
func (e *emptyRefreshes) contradicted(hash uint64, generation uint32) bool {
	found := e.slot(hash).Load()
	if found == nil || found.hash != hash {
		return false
	}
	invalidatedSince := int32(generation-found.generation) > 0
	if invalidatedSince {
		return false
	}
	return e.warned.CompareAndSwap(false, true)
}
