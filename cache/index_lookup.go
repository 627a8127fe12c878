package cache

import (
	"context"
	"reflect"
	"slices"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/reading"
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

func (x *typedIndex[S, K, V]) Get(ctx context.Context, key S) (V, error) {
	key = x.normalize(key)
	own := withoutTracking(ctx)
	id := x.ids.keyed.local(own, key, x.ids.core.loader)
	if id.Row == nil || id.Err != nil && !x.cachesMisses() {
		id = x.find(own, key, reading.Plan{})
	}
	a := x.resolve(own, key, id, nil)
	x.observe(ctx, key, &a)
	return x.rows.deliver(ctx, a.Row, a.Err)
}

// lookupAnswer is the result of a lookup.
type lookupAnswer struct {
	reading.Answer
	ofIndex bool // it is the answer of the index's own cache, which has found no primary key
}

// withoutTracking hides the individual reads of a lookup from the enclosing load; see observe.
func withoutTracking(ctx context.Context) context.Context {
	if !mode.Of(ctx).Tracked {
		return ctx
	}
	return mode.With(ctx, func(m *mode.Mode) { m.Tracked = false })
}

// observe makes a lookup a dependency of the enclosing load, if that is tracked. A row depends only on its own entry. An
// absence has an entry only if it is cached; otherwise no invalidation announces the row that takes the key.
func (x *typedIndex[S, K, V]) observe(ctx context.Context, key S, a *lookupAnswer) {
	switch {
	case !mode.Of(ctx).Tracked:
	case a.Err == nil:
		x.rows.core.Reader.ObserveByOrigin(ctx, local.KeyOf[K](a.Row), &a.Answer)
	case a.ofIndex && x.cachesMisses():
		x.ids.core.Reader.Observe(ctx, new(key), &a.Answer)
	default:
		x.ids.core.Reader.ObserveLookupFailure(ctx, &a.Answer)
	}
}

func (x *typedIndex[S, K, V]) cachesMisses() bool { return x.ids.core.policy.NegativeTTL != Off }

// primaryOf returns the normalized primary key in an entry of the index, which may predate Hooks.Normalize.
func (x *typedIndex[S, K, V]) primaryOf(entry *base.Row) K {
	return x.rows.keyed.normal(*local.ValueOf[S, K](entry))
}

// hasKey reports whether a row has a normalized secondary key.
func (x *typedIndex[S, K, V]) hasKey(row *base.Row, key S) bool {
	v := *local.ValueOf[K, V](row)
	if x.keyOf != nil {
		return x.normalize(x.keyOf(v)) == key
	}
	return slices.ContainsFunc(x.keysOf(v), func(other S) bool { return x.normalize(other) == key })
}

// resolve returns the row with a secondary key, given the index's answer for that key. first is the answer for the
// row that it names, or nil if that has yet to be read.
func (x *typedIndex[S, K, V]) resolve(ctx context.Context, key S, id reading.Answer, first *reading.Answer) lookupAnswer {
	bypassed := mode.Of(ctx).Bypasses()
	direct := bypassed
	for attempt := 1; id.Err == nil; attempt++ {
		if attempt > indexAttempts {
			return lookupAnswer{Answer: reading.Answer{Err: x.ids.keyed.opError("get", key, ErrIndexMismatch)}}
		}
		primary := x.primaryOf(id.Row)
		var row reading.Answer
		if attempt == 1 && first != nil {
			row = *first
		} else {
			row = x.row(ctx, primary, direct)
		}
		if row.Err == nil && isNilPointer(local.ValueOf[K, V](row.Row)) {
			row.Err = ErrNotFound // some loaders return nil for a deleted row
		}
		if row.Err != nil && !row.Missing() {
			return lookupAnswer{Answer: row}
		}

		uncached := bypassed || id.Uncached() && row.Uncached()
		confirmed := row.Origin != 0 && row.Origin == id.Origin
		if !uncached && !confirmed {
			id.AwaitFill(ctx) // otherwise the confirmation would find its lease
			id = x.confirm(ctx, key, row.Origin)
			if id.Err != nil || x.primaryOf(id.Row) != primary {
				direct = direct || attempt >= cachedAttempts
				continue
			}
		}

		matches := row.Err == nil && x.hasKey(row.Row, key)
		missingInSource := row.Err != nil && direct
		if matches || missingInSource {
			return lookupAnswer{Answer: row}
		}

		// The writer has not invalidated the row yet. For a row without an origin, confirm has just queried the source.
		direct = true
		if uncached || row.Origin != 0 {
			id = x.find(ctx, key, x.direct())
		}
	}
	return lookupAnswer{id, true}
}

func isNilPointer[V any](v *V) bool {
	return reflect.TypeFor[V]().Kind() == reflect.Pointer && reflect.ValueOf(v).Elem().IsNil()
}

// direct returns the plan for a read from the source.
func (x *typedIndex[S, K, V]) direct() reading.Plan {
	return reading.Plan{Purpose: reading.Direct, LoadedAfter: x.rows.core.Now()}
}

// row reads a row through its cache, or directly from the source.
func (x *typedIndex[S, K, V]) row(ctx context.Context, id K, direct bool) reading.Answer {
	if !direct {
		return x.rows.keyed.answer(ctx, "get", id, x.rows.core.loader)
	}
	plan := x.direct()
	plan.Loader = x.rows.core.loader
	return x.rows.keyed.read(ctx, "get", id, plan)
}

// confirm returns the primary key as of a time after the row with the given origin was read. A row that
// was not stored has none.
func (x *typedIndex[S, K, V]) confirm(ctx context.Context, key S, origin uint64) reading.Answer {
	if origin == 0 {
		return x.find(ctx, key, x.direct())
	}
	return x.find(ctx, key, reading.Plan{Origin: origin})
}

// find reads the primary key from Redis or the source.
func (x *typedIndex[S, K, V]) find(ctx context.Context, key S, plan reading.Plan) reading.Answer {
	fresh := x.direct()
	plan.Loader = x.ids.core.loader
	a := x.ids.keyed.read(ctx, "get", key, plan)
	if plan.Purpose == reading.Direct {
		return a
	}
	return x.recheckAbsence(ctx, key, a, fresh)
}

// recheckAbsence repeats a query that found nothing, unless it began at the time of fresh or later. That is needed
// because inserts do not invalidate an index that caches no failed lookups.
func (x *typedIndex[S, K, V]) recheckAbsence(ctx context.Context, key S, a reading.Answer, fresh reading.Plan) reading.Answer {
	if !a.Missing() || x.cachesMisses() {
		return a
	}
	justLoaded := a.Tier == base.TierLoader && a.Loaded >= fresh.LoadedAfter
	if justLoaded || mode.Of(ctx).Bypasses() {
		return a
	}
	fresh.Loader = x.ids.core.loader
	return x.ids.keyed.read(ctx, "get", key, fresh)
}
