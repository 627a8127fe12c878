package entry

import (
	"context"
	"fmt"

	"github.com/cespare/xxhash/v2"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/tiers"
	"github.com/go-nearside/nearside/cache/internal/engine/tracking"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/cache/internal/validity"
	"github.com/go-nearside/nearside/internal/errlist"
	"github.com/go-nearside/nearside/internal/option"
)

// The tags of an entry are not stored. They follow from its decoded value, so the store cannot check them.

const (
	MaxTags     = 1000
	maxTagBytes = 1024
)

// HashTags returns the hashes of the valid tags, and an error if there are others.
func HashTags(tags []string) ([]uint64, error) {
	hashes := make([]uint64, 0, len(tags))
	var errs []error
	for _, tag := range tags {
		if len(tag) == 0 || len(tag) > maxTagBytes {
			errs = append(errs, option.Refuse("a tag", fmt.Sprintf("%d bytes long", len(tag)), fmt.Sprintf("must be 1 to %d bytes", maxTagBytes)))
			continue
		}
		hashes = append(hashes, xxhash.Sum64String(tag))
	}
	return hashes, errlist.Join(errs...)
}

// tagsFromHook calls Hooks.Tags. It reports false if the hook fails.
func (c *Converter) tagsFromHook(row *base.Row) (hashes []uint64, ok bool) {
	ok = c.CallHook("Hooks.Tags failed; the value is returned without being cached", func() (err error) {
		tags := c.Values.Tags(row)
		if len(tags) > MaxTags {
			return option.Refuse("the number of tags", len(tags), fmt.Sprintf("must be at most %d", MaxTags))
		}
		hashes, err = HashTags(tags)
		return err
	})
	return hashes, ok
}

// CheckTags sets the tags of a row whose load began at the given stamp, and returns their verdict. They stay nil if
// the cache has no hook or the hook fails.
func (c *Converter) CheckTags(row *base.Row, loaded validity.TagStamp) validity.Verdict {
	if !c.Kind.Tagged {
		return validity.Valid
	}
	hashes, ok := c.tagsFromHook(row)
	if !ok {
		return validity.Invalid
	}
	tags := c.Client.Tags.Track(hashes, loaded)
	row.Tags = tags
	return tags.Check()
}

// ResolveTags looks up, in one request, the tags of entries that predate the invalidations that this process has
// followed. They are decoded here and again by Decode, which keeps the common path free of this case.
func (c *Converter) ResolveTags(ctx context.Context, items ...*tiers.Item) {
	if !c.Kind.Tagged {
		return
	}
	var old []validity.OldEntry
	for _, item := range items {
		if !c.hasOldEntry(item) {
			continue
		}
		row, _, err := c.decodeRow(item.Key, &item.Lookup)
		if err != nil {
			continue
		}
		if hashes, ok := c.tagsFromHook(row); ok {
			old = append(old, validity.OldEntry{Hashes: hashes, Number: item.TagNumber()})
		}
	}
	if len(old) > 0 {
		c.Client.Tags.Resolve(ctx, old)
	}
}

// hasOldEntry reports whether the store has returned an encoded entry whose tags must be looked up.
func (c *Converter) hasOldEntry(item *tiers.Item) bool {
	returned := item.State == store.StateFound || item.Stale
	encoded := returned && item.Entry == nil
	return encoded && item.TagsSynced && c.Client.Tags.NeedsLookup(*item.TagNumber())
}

// InvalidVersion returns the version of an entry that one of its tags has invalidated, or 0. The fill script cannot
// check tags, so it would protect that version.
func (c *Converter) InvalidVersion(item *tiers.Item, stored *store.Lookup) uint64 {
	if !c.Kind.Tagged || stored.Version() == 0 {
		return 0
	}
	decoded, _ := c.Decode(item, stored, tracking.Verified{})
	if decoded.Verdict != validity.Invalid {
		return 0
	}
	return stored.Version()
}
