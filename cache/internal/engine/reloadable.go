package engine

import (
	"reflect"
	"slices"
)

// noteReloadable lets repairs delete any value once the cache's own loader has returned one. Until then it may be a
// stub for values that come from Set, because the first release required a loader.
func (e *Engine) noteReloadable(out *Loaded) {
	if out.Own && e.Pending.MayHaveOnlyCopies.Load() && e.foundData(out) && e.Pending.MayHaveOnlyCopies.Swap(false) && e.values.Tags != nil {
		e.rt.Tags.NoteReloadable()
	}
}

// foundData reports whether a load has returned a value that is not blank.
func (e *Engine) foundData(out *Loaded) bool {
	return slices.ContainsFunc(out.Results, func(r Result) bool {
		return r.Err == nil && (e.policy.LocalOnly || !isBlank(e.values.Of(r.Row), maxBlankDepth)) // a live object may be in use
	})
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
