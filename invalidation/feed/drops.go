package feed

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/go-nearside/nearside/cache"
)

// maxKeys is the most keys or tags that a batch invalidates individually. It matches the number of
// unconfirmed deletes that a cache retains during an outage.
const maxKeys = 100_000

// dropSet holds a batch's pending invalidations for one cache, or for a client's tags.
type dropSet[K comparable] struct {
	some func(context.Context, ...K) error
	all  func(context.Context) error
	full func() // called when maxKeys is exceeded

	keys  map[K]struct{}
	whole bool // invalidate the whole target
}

func (d *dropSet[K]) add(keys ...K) {
	if d.whole {
		return
	}
	if d.keys == nil {
		d.keys = make(map[K]struct{}, len(keys))
	}
	for _, key := range keys {
		d.keys[key] = struct{}{}
	}
	if len(d.keys) > maxKeys {
		d.addAll()
		d.full()
	}
}

func (d *dropSet[K]) addAll() (first bool) {
	first = !d.whole
	d.keys = nil
	d.whole = true
	return first
}

func (d *dropSet[K]) size() int { return len(d.keys) }

func (d *dropSet[K]) isAll() bool { return d.whole }

// merge adds another batch's invalidations for the same target.
func (d *dropSet[K]) merge(other drops) {
	if o := other.(*dropSet[K]); o.whole {
		d.addAll()
	} else {
		d.add(slices.Collect(maps.Keys(o.keys))...)
	}
}

// invalidate sends the pending invalidations and, unless keep is set, removes the confirmed ones. It stops at
// the first error.
func (d *dropSet[K]) invalidate(ctx context.Context, keep bool) error {
	if d.whole {
		err := retryable(d.all(ctx))
		d.whole = keep || err != nil
		return err
	}
	const chunkSize = 5000
	for part := range slices.Chunk(slices.Collect(maps.Keys(d.keys)), chunkSize) {
		if err := retryable(d.some(ctx, part...)); err != nil {
			return err
		}
		for _, key := range part {
			if !keep {
				delete(d.keys, key)
			}
		}
	}
	return nil
}

// retryable filters out the errors after which Redis holds no stale entry: an invalid key, or a failed
// publish, which leaves local copies to expire with LocalTTL.
func retryable(err error) error {
	if errors.Is(err, cache.ErrUnconfirmed) || errors.Is(err, cache.ErrClosed) {
		return err
	}
	return nil
}
