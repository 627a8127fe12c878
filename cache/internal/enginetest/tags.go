package enginetest

import (
	"context"

	"github.com/go-nearside/nearside/cache/internal/engine/entry"
	"github.com/go-nearside/nearside/cache/internal/engine/tiers"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/transport"
)

// InvalidateTag invalidates a tag, and returns the result.
func (p *Process) InvalidateTag(tag string) error {
	hashes, err := entry.HashTags([]string{tag})
	Is(p.world.t, err, nil)
	return tiers.Submit(p.world.t.Context(), p.Client, p.Tags.Pending, store.TagMembers(hashes))[0]
}

// SkipTagChanges simulates a gap with more tag invalidations than the process reads. Older entries then need a lookup.
func (p *Process) SkipTagChanges() {
	set := p.Tags.Set
	p.Tags.Set = truncatedTags{set}
	p.Tags.NoteGap()
	Equal(p.world.t, "the tags were synced", p.Tags.Sync(p.world.t.Context()), true)
	p.Tags.Set = set
}

// BreakTags simulates a gap after which the tag invalidations cannot be read, although entries can.
func (p *Process) BreakTags() {
	p.Tags.Set = unreadableTags{p.Tags.Set}
	p.Tags.NoteGap()
}

type unreadableTags struct{ store.TagSet }

func (unreadableTags) Since(context.Context, uint64, uint64, int, []*transport.Command) (store.TagChanges, uint64, error) {
	return store.TagChanges{}, 0, ErrInjected
}

// truncatedTags returns an empty first page of invalidations.
type truncatedTags struct{ store.TagSet }

func (s truncatedTags) Since(ctx context.Context, from, seen uint64, limit int, along []*transport.Command) (store.TagChanges, uint64, error) {
	changes, _, err := s.TagSet.Since(ctx, from, seen, limit, along)
	changes.Tags = nil
	return changes, from, err
}
