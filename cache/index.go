package cache

import (
	"context"
	"errors"
	"fmt"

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
}

// NewIndex creates an index on a cache that has a loader. find queries the primary key for a secondary
// key, and keyOf returns the secondary key of a row. At most one IndexHooks may be passed.
//
// find reports a missing row like a [Single] loader. That result is not cached, so a new row is found
// immediately. The index has the policy and Hooks.NotFound of rows, and appears in metrics as the
// cache "<cache>/<name>".
func NewIndex[S, K comparable, V any](rows *Cache[K, V], name string, find func(context.Context, S) (K, error), keyOf func(V) S, hooks ...IndexHooks[S]) (*Index[S, K, V], error) {
	var err error
	switch {
	case rows == nil || rows.loader == nil:
		err = option.Refuse("the cache or its loader", "nil", "an index must be able to load rows")
	case name == "":
		err = option.Refuse("the name", `""`, "must identify the index")
	case find == nil || keyOf == nil:
		err = option.Refuse("find or keyOf", "nil", "both functions are required")
	case len(hooks) > 1:
		err = option.Refuse("hooks", fmt.Sprintf("%d values", len(hooks)), "must be at most one IndexHooks")
	}
	if err != nil {
		return nil, wrap("%w", err)
	}
	var h IndexHooks[S]
	if len(hooks) == 1 {
		h = hooks[0]
	}
	if h.Normalize == nil {
		h.Normalize = func(key S) S { return key }
	}
	policy := rows.core.policy
	policy.NegativeTTL, policy.ReplicaLag, policy.TrackDependencies = Off, Off, false
	if rows.core.hedges {
		policy.LeaseWait = 0
	}
	ids, err := New(rows.core.client, rows.core.Name+"/"+name, Single(find), policy, Hooks[S, K]{
		Key: h.Key, BackgroundContext: h.BackgroundContext, NotFound: rows.core.notFound, Codec: keys.NewCodec(rows.keyed.keys),
	})
	if err != nil {
		return nil, err
	}
	return &Index[S, K, V]{rows: rows, ids: ids, keyOf: keyOf, normalize: h.Normalize}, nil
}

// Close closes the index, but not its cache. Closing the client closes both.
func (x *Index[S, K, V]) Close() error { return x.ids.Close() }
