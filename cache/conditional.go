package cache

import (
	"cmp"
	"context"
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/writing"
	"github.com/go-nearside/nearside/cache/internal/local"
)

func (c *typedCache[K, V]) Add(ctx context.Context, key K, value V) (added bool, err error) {
	return c.keyed.change(ctx, writing.Add, newRow(c.keyed.own(key), value))
}

func (c *typedCache[K, V]) AddUntil(ctx context.Context, key K, value V, deadline time.Time) (added bool, err error) {
	return c.keyed.changeUntil(ctx, writing.Add, newRow(c.keyed.own(key), value), deadline)
}

func (c *typedCache[K, V]) AddMany(ctx context.Context, values map[K]V) error {
	return c.keyed.writeMany(ctx, "add many", c.rowsOf(values), c.core.addMany)
}

func (c *typedCache[K, V]) Replace(ctx context.Context, key K, value V) (replaced bool, err error) {
	return c.keyed.change(ctx, writing.Replace, newRow(c.keyed.own(key), value))
}

func (c *typedCache[K, V]) ReplaceUntil(ctx context.Context, key K, value V, deadline time.Time) (replaced bool, err error) {
	return c.keyed.changeUntil(ctx, writing.Replace, newRow(c.keyed.own(key), value), deadline)
}

func (c *typedCache[K, V]) Extend(ctx context.Context, key K, deadline time.Time) (extended bool, err error) {
	var unused V
	return c.keyed.changeUntil(ctx, writing.Extend, newRow(c.keyed.own(key), unused), deadline)
}

func (c *typedCache[K, V]) Take(ctx context.Context, key K) (V, error) {
	var v V
	change := &writing.Change{Row: newRow(c.keyed.own(key), v)}
	c.core.Swapper.Change(ctx, writing.Take, []*writing.Change{change})
	if change.Applied {
		var copyErr error
		v, copyErr = c.valueOf(change.Row)
		change.Err = cmp.Or(copyErr, change.Err)
	} else if change.Err == nil {
		return v, ErrNotCached
	}
	return v, c.keyed.opError("take", key, change.Err)
}

var conditionNames = [...]string{writing.Add: "add", writing.Replace: "replace", writing.Extend: "extend"}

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
