package cache

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/cespare/xxhash/v2"

	"github.com/go-nearside/nearside/cache/internal/pending"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/guard"
	"github.com/go-nearside/nearside/internal/option"
)

// MaxTags is the maximum number of tags per entry.
const MaxTags = 1000

const maxTagBytes = 1024

// InvalidateTags invalidates every entry that has one of the tags (see [Hooks].Tags), in all caches
// of the namespace and all processes. Its cost does not depend on the number of entries. Call it
// after the commit. It has the guarantees and errors of Invalidate, except that another process may
// read such an entry from Redis until it receives the message, usually within milliseconds.
//
// A tag that is empty or longer than 1 024 bytes is an error, but the other tags are still
// invalidated. After ErrUnconfirmed, this process reads no entry with one of the tags from Redis
// until a retry succeeds.
func (c *Client) InvalidateTags(ctx context.Context, tags ...string) error {
	if c.closed.Load() {
		return wrap("invalidate tags: %w", ErrClosed)
	}
	hashes, err := hashTags(tags)
	if slices.Sort(hashes); len(hashes) > 0 {
		members := store.TagMembers(slices.Compact(hashes))
		c.tags.Invalidated.Add(uint64(len(members)))
		err = errors.Join(pending.Worst(c.submit(ctx, c.tags.Pending, members)), err)
	}
	if err != nil {
		return wrap("invalidate tags: %w", err)
	}
	return nil
}

// InvalidateAllTags invalidates every entry that has tags. Use it when the changes are unknown, such
// as after restoring the database.
func (c *Client) InvalidateAllTags(ctx context.Context) error {
	err := ErrClosed
	if !c.closed.Load() {
		err = c.submit(ctx, c.tags.Pending, nil)[0]
	}
	if err != nil {
		return wrap("invalidate all tags: %w", err)
	}
	return nil
}

// hashTags returns the hashes of the valid tags, and an error if there are others.
func hashTags(tags []string) ([]uint64, error) {
	hashes := make([]uint64, 0, len(tags))
	var errs []error
	for _, tag := range tags {
		if n := len(tag); n == 0 || n > maxTagBytes {
			errs = append(errs, option.Refuse("a tag", fmt.Sprintf("%d bytes long", n), fmt.Sprintf("must be 1 to %d bytes", maxTagBytes)))
		} else {
			hashes = append(hashes, xxhash.Sum64String(tag))
		}
	}
	return hashes, errors.Join(errs...)
}

// tagsOf calls Hooks.Tags. It reports false if the hook fails.
func (c *Cache[K, V]) tagsOf(key K, value V) (hashes []uint64, ok bool) {
	guard.Run(func() (err error) {
		tags := c.hooks.Tags(key, value)
		if len(tags) > MaxTags {
			return option.Refuse("the number of tags", len(tags), fmt.Sprintf("must be at most %d", MaxTags))
		}
		hashes, err = hashTags(tags)
		return err
	}, func(err error) {
		if ok = err == nil; !ok {
			c.stats.encodeErrors.Add(1)
			c.warnCodec("Hooks.Tags failed; the value is returned without being cached", err)
		}
	})
	return hashes, ok
}

// tagChurn remembers the keys whose loads were recently discarded because of their own tags.
//
// Invalidating a key removes its lease, but invalidating a tag cannot. If a tag is invalidated faster
// than its entry loads, no result is ever stored, and instances would wait for each other's useless
// loads in turn. They therefore stop waiting for leases on such a key.
type tagChurn struct {
	slots [256]atomic.Pointer[churnRecord]
}

type churnRecord struct {
	hash  uint64
	until int64
}

func (t *tagChurn) record(hash uint64, until int64) {
	t.slots[hash%uint64(len(t.slots))].Store(&churnRecord{hash, until})
}

func (t *tagChurn) active(hash uint64, now int64) bool {
	r := t.slots[hash%uint64(len(t.slots))].Load()
	return r != nil && r.hash == hash && now < r.until
}
