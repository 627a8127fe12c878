package engine

import (
	"context"
	"reflect"
	"slices"

	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/invalidation"
)

// Subscribe applies the cache's bus messages until stop is called, and remembers them for a failover. The client
// handles gaps.
func (e *Engine) Subscribe(bus *invalidation.Bus) (stop func()) {
	// Inline, because a received invalidation must apply to every later read.
	stops := []func(){bus.Subscribe(e.Name, invalidation.Handler{Inline: true, Keys: e.receiveKeys, Wake: e.waiters.wake, All: e.receiveAll})}
	for _, onlyLoaded := range []bool{false, true} {
		repaired := func(keys []string) { e.Pending.Repaired(keys, onlyLoaded) }
		stops = append(stops, bus.Subscribe(store.RepairName(e.Name, onlyLoaded), invalidation.Handler{Inline: true, Wake: repaired}))
	}
	return func() {
		for _, stop := range stops {
			stop()
		}
	}
}

func (e *Engine) receiveKeys(encoded []string) {
	for _, key := range encoded {
		e.evictInvalidated(key)
	}
	e.waiters.wake(encoded)
	if e.loader != nil || e.fetched.Load() { // otherwise there is nothing that a repair may delete
		for _, key := range encoded {
			e.Pending.Heard(e.keys.Prefix + key)
		}
	}
	e.Counters.Received.Add(uint64(len(encoded)))
}

func (e *Engine) receiveAll() {
	e.Validity.Epochs.Invalidate()
	if !e.Pending.MayHaveOnlyCopies.Load() {
		e.Pending.Heard("") // the server may fail before the epoch is read
	}
	if e.epochDue.Add(1) == 1 {
		e.rt.Work.Go(e.rememberEpoch)
	}
}

// rememberEpoch reads the epoch that another process has started, so that a replay can restore it. Starting a new
// one would invalidate the values that were set since.
func (e *Engine) rememberEpoch() {
	for due := e.epochDue.Load(); due > 0; due = e.epochDue.Add(-due) {
		if _, epoch := e.Validity.Epochs.Fetch(context.Background(), nil); epoch != 0 {
			e.Pending.HeardAt("", int64(epoch))
		}
	}
}

// noteReloadable lets repairs delete any value once the cache's own loader has returned one. Until then it may be a
// stub for values that come from Set, because the first release required a loader.
func (e *Engine) noteReloadable(out *Loaded) {
	if out.Own && e.Pending.MayHaveOnlyCopies.Load() && slices.ContainsFunc(out.Results, func(r Result) bool {
		return r.Err == nil && !isBlank(e.values.Of(r.Row), maxBlankDepth)
	}) && e.Pending.MayHaveOnlyCopies.Swap(false) && e.values.Tags != nil {
		e.rt.Tags.NoteReloadable()
	}
}

// maxBlankDepth ends the search in a cyclic value.
const maxBlankDepth = 8

// isBlank reports whether a value holds only zero values and empty collections, as the result of a constructor does.
func isBlank(v reflect.Value, depth int) bool {
	switch v.Kind() {
	case reflect.Slice, reflect.Map:
		return v.Len() == 0
	case reflect.Pointer, reflect.Interface:
		return v.IsNil() || depth > 0 && isBlank(v.Elem(), depth-1)
	case reflect.Struct:
		for i := range v.NumField() {
			if !isBlank(v.Field(i), depth) {
				return false
			}
		}
		return true
	}
	return v.IsZero()
}

// maySpareSetValue reports whether a replay that spares set values is pending for one of the keys. Such a value must be
// read from the store, because the loader may be unable to replace it.
func (e *Engine) maySpareSetValue(ops []*Op) bool {
	return e.Pending.Any() && e.Pending.MayHaveOnlyCopies.Load() && slices.ContainsFunc(ops, func(op *Op) bool {
		_, cutoff := e.Pending.Newest(op.Physical)
		return cutoff.Exact()
	})
}
