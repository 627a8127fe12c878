package cache

import (
	"context"
	"errors"
	"reflect"
)

// An index entry maps a secondary key to a primary key. Comparing the row's secondary key is not enough to
// verify it: under a partial unique index, a soft-deleted row keeps a key that another row has taken.
//
// An entry is therefore confirmed for one version of the row, by running find after that version was read.
// It is then stored with the origin of the row's entry (see store.Frame.Origin), and is valid while the two
// are equal. Any invalidation of the row changes its origin, so writers need not know about the index.

const (
	// cachedAttempts is how often a lookup uses the caches before it reads from the source.
	cachedAttempts = 2
	// indexAttempts allows for rows that change between the two reads of a lookup.
	indexAttempts = 5
)

// Get returns the row with a secondary key, and never a row with another one. Its errors are those of
// [Cache.Get], and ErrIndexMismatch.
func (x *Index[S, K, V]) Get(ctx context.Context, key S) (V, error) {
	key = x.normalize(key)
	var id answer[K]
	if e := x.ids.fromLocal(ctx, key, nil); e != nil && !e.Negative {
		id = localAnswer(e)
	} else {
		id = x.find(ctx, key, freshness{})
	}
	direct := bypasses(ctx)
	for attempt := 1; id.err == nil; attempt++ {
		if attempt > indexAttempts {
			var zero V
			return zero, opError("get", x.ids.name, key, ErrIndexMismatch)
		}
		row := x.row(ctx, id.value, direct)
		if row.err != nil && !isMissing(row.err) {
			return row.value, row.err
		}
		if !bypasses(ctx) && (row.origin == 0 || row.origin != id.origin) {
			id.awaitFill(ctx) // otherwise the confirmation would find its lease
			before := id.value
			if id = x.confirm(ctx, key, row.origin); id.err != nil || id.value != before {
				direct = direct || attempt >= cachedAttempts
				continue
			}
		}
		if row.err == nil && x.normalize(x.keyOf(row.value)) == key || row.err != nil && direct {
			return x.rows.deliver(ctx, row.value, row.err)
		}
		direct, id = true, x.find(ctx, key, x.ids.direct()) // the writer has not invalidated the row yet
	}
	var zero V
	return x.rows.deliver(ctx, zero, id.err)
}

// row reads a row through its cache, or directly from the source.
func (x *Index[S, K, V]) row(ctx context.Context, id K, direct bool) (a answer[V]) {
	if direct {
		a = x.rows.getFresh(ctx, "get", id, x.rows.loader, x.rows.direct())
	} else if e := x.rows.fromLocal(ctx, id, nil); e != nil {
		a = localAnswer(e)
	} else {
		a = x.rows.get(ctx, "get", id, x.rows.loader)
	}
	if a.err == nil && reflect.TypeFor[V]().Kind() == reflect.Pointer && any(a.value) == any(*new(V)) {
		a.err = ErrNotFound // some loaders return nil for a deleted row
	}
	return a
}

// confirm returns the primary key as of a time after the row with the given origin was read. A row that
// was not stored has none.
func (x *Index[S, K, V]) confirm(ctx context.Context, key S, origin uint64) answer[K] {
	if origin == 0 {
		return x.find(ctx, key, x.ids.direct())
	}
	return x.find(ctx, key, freshness{origin: origin})
}

// find reads the primary key from Redis or the source. Inserts do not invalidate the index, so an absence
// counts only if its query began after this call.
func (x *Index[S, K, V]) find(ctx context.Context, key S, need freshness) answer[K] {
	fresh := x.ids.direct()
	a := x.ids.getFresh(ctx, "get", key, x.ids.loader, need)
	if isMissing(a.err) && !need.direct && !bypasses(ctx) && (a.tier != TierLoader || a.loaded < fresh.since) {
		return x.ids.getFresh(ctx, "get", key, x.ids.loader, fresh)
	}
	return a
}

func isMissing(err error) bool {
	_, possibly := errors.AsType[possiblyAbsentError](err)
	return possibly || err == ErrNotFound
}
