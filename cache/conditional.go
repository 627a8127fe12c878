package cache

import (
	"context"
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/writing"
	"github.com/go-nearside/nearside/cache/internal/local"
)

// Add stores a value only if the key has none, and reports whether it did. Of concurrent calls in all
// instances, one stores its value. It never removes a value, even if it fails.
//
// After ErrUnknown the value may have been stored. With ErrUnpublished it was stored, and Add reports
// true. After any other error, including ErrUnavailable, nothing has changed.
//
// In a cache with a loader, Add offers a row that was read elsewhere, without notifying other instances.
// It stores nothing if a load would not, if "not found" is cached, if the key is being loaded or written,
// within Policy.ReplicaLag of an invalidation, or inside [InTx]. Like Set, it cannot tell whether the row has
// been changed and invalidated since it was read.
func (c *Cache[K, V]) Add(ctx context.Context, key K, value V) (added bool, err error) {
	return c.keyed.change(ctx, writing.Add, newRow(c.keyed.own(key), value))
}

// AddUntil is Add with a deadline, as in [Cache.SetUntil]. If that has passed, it stores nothing and
// reports false.
func (c *Cache[K, V]) AddUntil(ctx context.Context, key K, value V, deadline time.Time) (added bool, err error) {
	return c.keyed.changeUntil(ctx, writing.Add, newRow(c.keyed.own(key), value), deadline)
}

// AddMany is a pipelined Add, with which a list query can fill the cache of its rows. Rows that are in the
// local tier cost no Redis command. If some keys fail, the error wraps a *KeyErrors[K].
func (c *Cache[K, V]) AddMany(ctx context.Context, values map[K]V) error {
	return c.keyed.writeMany(ctx, "add many", c.rowsOf(values), c.core.addMany)
}

// Replace stores a value only if the key has one, and reports whether it did. A value that was
// invalidated or taken therefore cannot come back. Concurrent calls leave one of their values.
//
// The value keeps the expiry of the previous one, unless [Hooks].ExpiresAt or TTLFor gives it another.
// The errors are those of [Cache.Add]. The cache must not have a loader.
func (c *Cache[K, V]) Replace(ctx context.Context, key K, value V) (replaced bool, err error) {
	return c.keyed.change(ctx, writing.Replace, newRow(c.keyed.own(key), value))
}

// ReplaceUntil is Replace with a new deadline, as in [Cache.SetUntil], for example to extend a session.
// One that has passed removes the value.
func (c *Cache[K, V]) ReplaceUntil(ctx context.Context, key K, value V, deadline time.Time) (replaced bool, err error) {
	return c.keyed.changeUntil(ctx, writing.Replace, newRow(c.keyed.own(key), value), deadline)
}

// Take removes a key's value and returns it. Of concurrent calls in all instances, one gets the value and
// the others get ErrNotCached. The cache must not have a loader.
//
// After ErrUnknown the value may have been removed without being returned to anyone. ErrUnpublished is
// returned along with the value. After any other error, including ErrUnavailable, nothing has changed.
func (c *Cache[K, V]) Take(ctx context.Context, key K) (V, error) {
	var v V
	change := &writing.Change{Row: newRow(c.keyed.own(key), v)}
	c.core.Swapper.Change(ctx, writing.Take, []*writing.Change{change})
	if change.Applied {
		v, _ = c.deliver(ctx, change.Row, nil)
	} else if change.Err == nil {
		return v, ErrNotCached
	}
	return v, c.keyed.opError("take", key, change.Err)
}

var conditionNames = [...]string{writing.Add: "add", writing.Replace: "replace"}

func (k *keyed[K]) change(ctx context.Context, condition writing.Condition, row *base.Row) (applied bool, err error) {
	change := &writing.Change{Row: row}
	k.core.Swapper.Change(ctx, condition, []*writing.Change{change})
	return change.Applied, k.opError(conditionNames[condition], *local.KeyOf[K](row), change.Err)
}

func (k *keyed[K]) changeUntil(ctx context.Context, condition writing.Condition, row *base.Row, deadline time.Time) (applied bool, err error) {
	row.Expires = k.core.Deadline(deadline)
	if row.Expires == 0 {
		return false, k.opError(conditionNames[condition], *local.KeyOf[K](row), errNoDeadline)
	}
	return k.change(ctx, condition, row)
}

func (c *core) addMany(ctx context.Context, rows []*base.Row) []error {
	return c.Swapper.ChangeRows(ctx, writing.Add, rows)
}
