package cache

import (
	"context"
	"reflect"

	"github.com/go-nearside/nearside/cache/internal/engine"
	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/cache/internal/mode"
)

// An index entry maps a secondary key to a primary key. Comparing the row's secondary key is not enough to
// verify it: under a partial unique index, a soft-deleted row keeps a key that another row has taken.
//
// An entry is therefore confirmed for one version of the row, by running find after that version was read.
// It is then stored with the origin of the row's entry (see local.Entry.Origin), and is valid while the two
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
	if !mode.Of(ctx).Tracked {
		a := x.lookup(ctx, key)
		return x.rows.deliver(ctx, a.Row, a.Err)
	}
	// The result depends only on the row's entry. No invalidation announces a row that takes an unused key.
	a := x.lookup(mode.With(ctx, func(m *mode.Mode) { m.Tracked = false }), key)
	if a.Err == nil {
		x.rows.core.Observe(ctx, local.KeyOf[K](a.Row), &a, true)
	} else {
		x.ids.core.ObserveLookupFailure(ctx, &a)
	}
	return x.rows.deliver(ctx, a.Row, a.Err)
}

// lookup returns the answer for the row with a secondary key.
func (x *Index[S, K, V]) lookup(ctx context.Context, key S) engine.Answer {
	key = x.normalize(key)
	id := x.ids.keyed.local(ctx, key, x.ids.loader)
	if id.Row == nil || id.Err != nil {
		id = x.find(ctx, key, engine.Plan{})
	}
	bypassed := mode.Of(ctx).Bypasses()
	direct := bypassed
	for attempt := 1; id.Err == nil; attempt++ {
		if attempt > indexAttempts {
			return engine.Answer{Err: opError("get", x.ids.Name(), key, ErrIndexMismatch)}
		}
		primary := *local.ValueOf[S, K](id.Row)
		row := x.row(ctx, primary, direct)
		if row.Err != nil && !row.Missing() {
			return row
		}
		if !bypassed && (row.Origin == 0 || row.Origin != id.Origin) {
			id.AwaitFill(ctx) // otherwise the confirmation would find its lease
			if id = x.confirm(ctx, key, row.Origin); id.Err != nil || *local.ValueOf[S, K](id.Row) != primary {
				direct = direct || attempt >= cachedAttempts
				continue
			}
		}
		if row.Err == nil && x.normalize(x.keyOf(*local.ValueOf[K, V](row.Row))) == key || row.Err != nil && direct {
			return row
		}
		// The writer has not invalidated the row yet. For a row without an origin, confirm has just queried the source.
		if direct = true; bypassed || row.Origin != 0 {
			id = x.find(ctx, key, x.direct())
		}
	}
	return engine.Answer{Err: id.Err}
}

// direct returns the plan for a read from the source.
func (x *Index[S, K, V]) direct() engine.Plan {
	return engine.Plan{LoadedAfter: x.rows.core.client.rt.Clock.Now()}
}

// row reads a row through its cache, or directly from the source.
func (x *Index[S, K, V]) row(ctx context.Context, id K, direct bool) (a engine.Answer) {
	if direct {
		plan := x.direct()
		plan.Loader = x.rows.loader
		a = x.rows.keyed.read(ctx, "get", id, plan)
	} else {
		a = x.rows.keyed.answer(ctx, "get", id, x.rows.loader)
	}
	if a.Err == nil && reflect.TypeFor[V]().Kind() == reflect.Pointer && reflect.ValueOf(local.ValueOf[K, V](a.Row)).Elem().IsNil() {
		a.Err = ErrNotFound // some loaders return nil for a deleted row
	}
	return a
}

// confirm returns the primary key as of a time after the row with the given origin was read. A row that
// was not stored has none.
func (x *Index[S, K, V]) confirm(ctx context.Context, key S, origin uint64) engine.Answer {
	if origin == 0 {
		return x.find(ctx, key, x.direct())
	}
	return x.find(ctx, key, engine.Plan{Origin: origin})
}

// find reads the primary key from Redis or the source. Inserts do not invalidate the index, so an absence
// counts only if its query began after this call.
func (x *Index[S, K, V]) find(ctx context.Context, key S, plan engine.Plan) engine.Answer {
	fresh := x.direct()
	plan.Loader, fresh.Loader = x.ids.loader, x.ids.loader
	a := x.ids.keyed.read(ctx, "get", key, plan)
	if a.Missing() && plan.LoadedAfter == 0 && !mode.Of(ctx).Bypasses() && (a.Tier != engine.TierLoader || a.Loaded < fresh.LoadedAfter) {
		return x.ids.keyed.read(ctx, "get", key, fresh)
	}
	return a
}
