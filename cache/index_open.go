package cache

import (
	"cmp"
	"context"
	"fmt"

	"github.com/go-nearside/nearside/cache/internal/keys"
	"github.com/go-nearside/nearside/internal/option"
)

// typedIndex implements an Index.
type typedIndex[S, K comparable, V any] struct {
	rows      *typedCache[K, V]
	ids       *typedCache[S, K]
	keysOf    func(V) []S // nil if keyOf is set
	keyOf     func(V) S
	normalize func(S) S
}

// open creates the cache of primary keys.
func (x *typedIndex[S, K, V]) open(name string, find func(context.Context, S) (K, error), hooks []IndexHooks[S]) (*Index[S, K, V], error) {
	var err error
	rows := x.rows
	switch {
	case rows == nil || rows.core.loader == nil:
		err = option.Refuse("the cache or its loader", "nil", "an index must be able to load rows")
	case name == "":
		err = option.Refuse("the name", `""`, "must identify the index")
	case find == nil || x.keyOf == nil && x.keysOf == nil:
		err = option.Refuse("find or keyOf", "nil", "both functions are required")
	case len(hooks) > 1:
		err = option.Refuse("hooks", fmt.Sprintf("%d values", len(hooks)), "must be at most one IndexHooks")
	}
	if err != nil {
		return nil, wrap("new index %s: %w", option.Quote(name), err)
	}
	var h IndexHooks[S]
	if len(hooks) == 1 {
		h = hooks[0]
	}
	if h.NegativeTTL != 0 {
		if err := option.Duration("IndexHooks.NegativeTTL", &h.NegativeTTL, 0, option.Range{Min: minTTL, Max: maxTTL, Off: true}); err != nil {
			return nil, wrap("new index %s: %w", option.Quote(name), err)
		}
	}
	x.normalize = h.Normalize
	if x.normalize == nil {
		x.normalize = func(key S) S { return key }
	}
	policy := rows.core.policy
	policy.NegativeTTL = cmp.Or(h.NegativeTTL, Off)
	policy.ReplicaLag = Off
	policy.TrackDependencies = false
	policy.LocalOnly = false
	policy.HashKeys = policy.HashKeys || h.HashKeys
	policy.Mode = ModeOn
	policy.AuditRate = Off // lookups verify the entries, which are never invalidated
	findNormal := func(ctx context.Context, key S) (K, error) {
		primary, err := find(ctx, key)
		if err != nil {
			return primary, err
		}
		return rows.keyed.normal(primary), nil
	}
	ids, err := New(&rows.core.client.handle, rows.core.Name+"/"+name, Single(findNormal), policy, Hooks[S, K]{
		Key: h.Key, BackgroundContext: h.BackgroundContext, NotFound: rows.core.Values.NotFound, Codec: keys.NewCodec(rows.keyed.keys),
	})
	if err != nil {
		return nil, err
	}
	x.ids = typedOf(ids)
	rows.core.Modes.AddIndex(x.ids.core.Engine)
	return &Index[S, K, V]{impl: x}, nil
}

func (x *typedIndex[S, K, V]) Invalidate(ctx context.Context, keys ...S) error {
	return x.ids.Invalidate(ctx, x.normalizeAll(keys)...)
}

func (x *typedIndex[S, K, V]) InvalidateAll(ctx context.Context) error {
	return x.ids.InvalidateAll(ctx)
}

func (x *typedIndex[S, K, V]) normalizeAll(keys []S) []S {
	normalized := make([]S, len(keys))
	for i, key := range keys {
		normalized[i] = x.normalize(key)
	}
	return normalized
}

func (x *typedIndex[S, K, V]) Close() error { return x.ids.Close() }
