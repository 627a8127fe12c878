package cache

import (
	"context"
	"errors"
	"reflect"
	"sync/atomic"

	"github.com/go-nearside/nearside/internal/detach"
)

// A refresh runs without a caller's context. A loader that takes the tenant from there finds no rows, so a
// refresh that finds nothing only removes the entry, and the next caller's load decides.

var errNilContext = errors.New("Hooks.BackgroundContext returned nil")

// backgroundLoader returns the loader for refreshes. With Hooks.BackgroundContext, it loads each key with its
// own context.
func (c *Cache[K, V]) backgroundLoader() Loader[K, V] {
	if c.hooks.BackgroundContext == nil || c.loader == nil {
		return c.loader
	}
	return Single(func(ctx context.Context, key K) (v V, err error) {
		values := c.hooks.BackgroundContext(ctx, key)
		if values == nil {
			return v, errNilContext
		}
		var out loaded[K, V]
		out.values, out.failed, out.err = splitKeyErrors(c.loader(detach.WithValues(ctx, values), []K{key}))
		return out.of(key)
	})
}

// distrustRefresh reports whether the result of a refresh must not be stored, because it may be due to a
// missing context. It warns if a caller's load contradicts such a result.
func (c *Cache[K, V]) distrustRefresh(a *attempt[K, V], ans *answer[V]) bool {
	if c.refreshes == nil || c.loader == nil || !ans.describesRow() {
		return false
	}
	nothing := ans.err != nil || isEmpty(ans.value)
	if a.why != whyRefresh {
		if !nothing && c.refreshes.doubts.contradicted(a.hash, a.Stamp.Key) {
			c.client.log.Warn("nearside: a background refresh found nothing, but a caller's load found the row; "+
				"if the loader needs context values such as a tenant, set Hooks.BackgroundContext", "cache", c.name)
		}
		return false
	}
	if nothing && ans.err == nil { // an empty list is suspect only if it was not empty before
		last := c.local.Last(a.hash)
		nothing = c.hooks.BackgroundContext == nil && last != nil && !isEmpty(last.Value)
	}
	if nothing {
		generation := a.Stamp.Key
		if !c.client.Local() {
			generation++ // by the removal of the entry from Redis
		}
		c.refreshes.doubts.record(a.hash, generation)
	}
	return nothing
}

// isEmpty reports whether a value is a nil pointer, or an empty slice or map.
func isEmpty[V any](value V) bool {
	switch v := reflect.ValueOf(&value).Elem(); v.Kind() {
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
