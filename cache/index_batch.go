package cache

import (
	"cmp"
	"context"

	"golang.org/x/sync/errgroup"

	"github.com/go-nearside/nearside/cache/internal/engine/loading"
	"github.com/go-nearside/nearside/cache/internal/engine/reading"
	"github.com/go-nearside/nearside/internal/codec"
	"github.com/go-nearside/nearside/internal/guard"
)

func (x *typedIndex[S, K, V]) GetMany(ctx context.Context, keys []S) (map[S]V, error) {
	normalized := x.normalizeAll(keys)
	answers := x.lookupMany(ctx, normalized)
	values := make(map[S]V, len(keys))
	var failed map[S]error
	for i, key := range keys {
		switch a := answers[normalized[i]]; {
		case a == nil: // it is not equal to itself
			failed = withError(failed, key, ErrBadKey)
		case a.Err == nil:
			v, err := x.rows.valueOf(a.Row)
			if err == nil {
				values[key] = v
			}
			failed = withError(failed, key, err)
		case a.Err != ErrNotFound:
			failed = withError(failed, key, a.Err)
		}
	}
	return values, x.ids.keyed.batchError("get many", failed)
}

// maxConfirmations limits the concurrent lookups of a batch that need a query.
const maxConfirmations = 16

// lookupMany returns the answers for normalized keys.
func (x *typedIndex[S, K, V]) lookupMany(ctx context.Context, keys []S) map[S]*lookupAnswer {
	own := withoutTracking(ctx)
	fresh := x.direct()
	ids := x.ids.keyed.answers(own, keys, x.ids.core.loader)
	var primaries []K
	for _, key := range keys {
		if id := ids[key]; id != nil && id.Err == nil {
			primaries = append(primaries, x.primaryOf(id.Row))
		}
	}
	rows := x.rows.keyed.answers(own, primaries, x.rows.core.loader)
	var confirming errgroup.Group
	confirming.SetLimit(maxConfirmations)
	if loading.LoadsInTurn(ctx) || x.ids.core.Lookups.HasTransaction(ctx) || x.rows.core.Lookups.HasTransaction(ctx) {
		confirming.SetLimit(1)
	}
	answers := make(map[S]*lookupAnswer, len(keys))
	for _, key := range keys {
		if ids[key] == nil || answers[key] != nil { // it is not equal to itself, or is repeated
			continue
		}
		a := new(lookupAnswer)
		id := *ids[key]
		var row *reading.Answer
		answers[key] = a
		if id.Err == nil {
			row = rows[x.primaryOf(id.Row)]
		}
		resolve := func() error {
			guard.Run(func() error {
				*a = x.resolve(own, key, x.recheckAbsence(own, key, id, fresh), row)
				return nil
			}, func(panicked error) { a.Err = cmp.Or(codec.Redact(panicked), a.Err) })
			return nil
		}
		if row != nil && row.Origin != 0 && row.Origin == id.Origin { // it usually needs no query
			_ = resolve()
		} else {
			confirming.Go(resolve)
		}
	}
	_ = confirming.Wait()
	for key, a := range answers {
		x.observe(ctx, key, a)
	}
	return answers
}
