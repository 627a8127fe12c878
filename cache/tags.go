package cache

import (
	"context"
	"errors"
	"slices"

	"github.com/go-nearside/nearside/cache/internal/engine/entry"
	"github.com/go-nearside/nearside/cache/internal/engine/tiers"
	"github.com/go-nearside/nearside/cache/internal/pending"
	"github.com/go-nearside/nearside/cache/internal/store"
)

// MaxTags is the maximum number of tags per entry.
const MaxTags = 1000

// InvalidateTags invalidates every entry that has one of the tags (see [Hooks].Tags), in all caches
// of the namespace and all processes. Its cost does not depend on the number of entries. Call it
// after the commit. It has the guarantees and errors of Invalidate, except that another process may
// read such an entry from Redis until it receives the message, usually within milliseconds.
//
// A tag that is empty or longer than 1 024 bytes is an error, but the other tags are still
// invalidated. After ErrUnconfirmed, this process reads no entry with one of the tags from Redis
// until a retry succeeds.
func (c *Client) InvalidateTags(ctx context.Context, tags ...string) error {
	if c.rt.Closed.Load() {
		return wrap("invalidate tags: %w", ErrClosed)
	}
	hashes, err := entry.HashTags(tags)
	slices.Sort(hashes)
	if len(hashes) > 0 {
		members := store.TagMembers(slices.Compact(hashes))
		c.rt.Tags.Invalidated.Add(uint64(len(members)))
		err = errors.Join(pending.Worst(tiers.Submit(ctx, &c.rt.Client, c.rt.Tags.Pending, members)), err)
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
	if !c.rt.Closed.Load() {
		err = tiers.Submit(ctx, &c.rt.Client, c.rt.Tags.Pending, nil)[0]
	}
	if err != nil {
		return wrap("invalidate all tags: %w", err)
	}
	return nil
}
