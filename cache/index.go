package cache

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/go-nearside/nearside/cache/internal/keys"
	"github.com/go-nearside/nearside/internal/option"
)

// ErrIndexMismatch reports that an index's lookup repeatedly led to a row with a different secondary
// key, or that the key kept moving between rows. Usually the database ignores case, and
// [IndexHooks].Normalize is missing.
var ErrIndexMismatch = errors.New("cache: the row found has a different secondary key; set IndexHooks.Normalize if the lookup ignores case")

// Index finds the rows of a cache by a second unique key of type S. It stores only primary keys, and
// repeats its query whenever the row has been invalidated or written, so invalidating the row is sufficient.
type Index[S, K comparable, V any] struct {
	rows      *Cache[K, V]
	ids       *Cache[S, K]
	keysOf    func(V) []S // nil if keyOf is set
	keyOf     func(V) S
	normalize func(S) S
}

// IndexHooks customize an Index. A nil field means the default.
type IndexHooks[S comparable] struct {
	// Normalize is applied to the keys of lookups and rows, such as strings.ToLower.
	Normalize func(S) S
	// Key is like [Hooks].Key.
	Key func(dst []byte, key S) ([]byte, error)
	// BackgroundContext is like [Hooks].BackgroundContext, for refreshes that call find.
	BackgroundContext func(ctx context.Context, key S) context.Context
	// NegativeTTL is how long a failed lookup is cached. Writers must then call [Index.Invalidate] for each
	// key that they give to a row. Default: failed lookups are not cached.
	NegativeTTL time.Duration
	// HashKeys is like [Policy].HashKeys, for secret keys such as API keys. Default: that of the rows.
	HashKeys bool
}

// NewIndex creates an index on a cache that has a loader. find queries the primary key for a secondary
// key, and keyOf returns the secondary key of a row. At most one IndexHooks may be passed.
//
// find reports a missing row like a [Single] loader. By default that result is not cached, so a new row is
// found immediately. The index has the policy and Hooks.NotFound of rows, and appears in metrics as the
// cache "<cache>/<name>".
func NewIndex[S, K comparable, V any](rows *Cache[K, V], name string, find func(context.Context, S) (K, error), keyOf func(V) S, hooks ...IndexHooks[S]) (*Index[S, K, V], error) {
	return (&Index[S, K, V]{rows: rows, keyOf: keyOf}).open(name, find, hooks)
}

// NewMultiIndex is NewIndex for rows that have any number of secondary keys, such as the host names of
// a site. Each key still belongs to at most one row.
func NewMultiIndex[S, K comparable, V any](rows *Cache[K, V], name string, find func(context.Context, S) (K, error), keysOf func(V) []S, hooks ...IndexHooks[S]) (*Index[S, K, V], error) {
	return (&Index[S, K, V]{rows: rows, keysOf: keysOf}).open(name, find, hooks)
}

// open creates the cache of primary keys.
func (x *Index[S, K, V]) open(name string, find func(context.Context, S) (K, error), hooks []IndexHooks[S]) (*Index[S, K, V], error) {
	var err error
	rows := x.rows
	switch {
	case rows == nil || rows.loader == nil:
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
	x.ids, err = New(rows.core.client, rows.core.Name+"/"+name, Single(findNormal), policy, Hooks[S, K]{
		Key: h.Key, BackgroundContext: h.BackgroundContext, NotFound: rows.core.Values.NotFound, Codec: keys.NewCodec(rows.keyed.keys),
	})
	if err != nil {
		return nil, err
	}
	rows.core.Modes.AddIndex(x.ids.core.Engine)
	return x, nil
}

// Invalidate removes the cached lookups of keys, like [Cache.Invalidate]. It is needed only with
// [IndexHooks].NegativeTTL, after a write that has given these keys to a row.
func (x *Index[S, K, V]) Invalidate(ctx context.Context, keys ...S) error {
	return x.ids.Invalidate(ctx, x.normalizeAll(keys)...)
}

// InvalidateAll removes all cached lookups but keeps the rows, for example after an import.
func (x *Index[S, K, V]) InvalidateAll(ctx context.Context) error { return x.ids.InvalidateAll(ctx) }

func (x *Index[S, K, V]) normalizeAll(keys []S) []S {
	normalized := make([]S, len(keys))
	for i, key := range keys {
		normalized[i] = x.normalize(key)
	}
	return normalized
}

// Close closes the index, but not its cache. Closing the client closes both.
func (x *Index[S, K, V]) Close() error { return x.ids.Close() }
