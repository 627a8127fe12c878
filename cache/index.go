package cache

import (
	"context"
	"errors"
	"time"
)

// ErrIndexMismatch reports that an index's lookup repeatedly led to a row with a different secondary
// key, or that the key kept moving between rows. Usually the database ignores case, and
// [IndexHooks].Normalize is missing.
var ErrIndexMismatch = errors.New("cache: the row found has a different secondary key; set IndexHooks.Normalize if the lookup ignores case")

// Index finds the rows of a cache by a second unique key of type S. It stores only primary keys, and
// repeats its query whenever the row has been invalidated or written, so invalidating the row is sufficient.
type Index[S, K comparable, V any] struct {
	impl indexMethods[S, V]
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
// found immediately. The index has the policy and the not-found hooks of rows, and appears in metrics as the
// cache "<cache>/<name>".
func NewIndex[S, K comparable, V any](rows *Cache[K, V], name string, find func(context.Context, S) (K, error), keyOf func(V) S, hooks ...IndexHooks[S]) (*Index[S, K, V], error) {
	return (&typedIndex[S, K, V]{rows: typedOf(rows), keyOf: keyOf}).open(name, find, hooks)
}

// NewMultiIndex is NewIndex for rows that have any number of secondary keys, such as the host names of
// a site. Each key still belongs to at most one row.
func NewMultiIndex[S, K comparable, V any](rows *Cache[K, V], name string, find func(context.Context, S) (K, error), keysOf func(V) []S, hooks ...IndexHooks[S]) (*Index[S, K, V], error) {
	return (&typedIndex[S, K, V]{rows: typedOf(rows), keysOf: keysOf}).open(name, find, hooks)
}

// Invalidate removes the cached lookups of keys, like [Cache.Invalidate]. It is needed only with
// [IndexHooks].NegativeTTL, after a write that has given these keys to a row.
func (x *Index[S, K, V]) Invalidate(ctx context.Context, keys ...S) error {
	return x.impl.Invalidate(ctx, keys...)
}

// InvalidateAll removes all cached lookups but keeps the rows, for example after an import.
func (x *Index[S, K, V]) InvalidateAll(ctx context.Context) error {
	return x.impl.InvalidateAll(ctx)
}

// Close closes the index, but not its cache. Closing the client closes both.
func (x *Index[S, K, V]) Close() error { return x.impl.Close() }

// GetMany returns the rows with the given secondary keys, under those keys as they were passed. Unknown
// keys are omitted. If some keys fail, the error wraps a *KeyErrors[S] and the map contains the rest.
//
// The index and the rows are each read as one batch, like [Cache.GetMany]. Keys that are not cached need
// their own calls of find, of which up to 16 run concurrently.
func (x *Index[S, K, V]) GetMany(ctx context.Context, keys []S) (map[S]V, error) {
	return x.impl.GetMany(ctx, keys)
}

// Get returns the row with a secondary key, and never a row with another one. Its errors are those of
// [Cache.Get], and ErrIndexMismatch.
func (x *Index[S, K, V]) Get(ctx context.Context, key S) (V, error) { return x.impl.Get(ctx, key) }
