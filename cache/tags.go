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

func (c *clientState) InvalidateTags(ctx context.Context, tags ...string) error {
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

func (c *clientState) InvalidateAllTags(ctx context.Context) error {
	err := ErrClosed
	if !c.rt.Closed.Load() {
		err = tiers.Submit(ctx, &c.rt.Client, c.rt.Tags.Pending, nil)[0]
	}
	if err != nil {
		return wrap("invalidate all tags: %w", err)
	}
	return nil
}
