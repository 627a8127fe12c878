package engine

import (
	"context"
	"encoding/binary"
	"math/rand/v2"

	"github.com/go-nearside/nearside/cache/internal/depend"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/cache/internal/validity"
)

// With Policy.LocalOnly, values are never encoded. They take the usual steps, but a shared store holds placeholders for
// them (see store.WithPlaceholders). A row's digest names the placeholder under which it was loaded or written.

// localOnlyCost is the assumed size of a value. Measuring it would read memory that other goroutines may be changing.
const localOnlyCost = 4 << 10

// placeholderDigest identifies a value by its placeholder and its tags, in any order. The placeholder alone would not do,
// because it stays if a tag is invalidated and the next value has other tags. Hashing also keeps the origin from
// canceling out in a dependency that has both.
func placeholderDigest(origin uint64, tags []uint64) uint64 {
	var sum uint64
	for _, hash := range tags {
		sum += hash
	}
	return depend.Digest(0, binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(make([]byte, 0, 16), origin), sum), "")
}

// tagHashes returns the hashes of a row's own tags.
func tagHashes(row *Row) []uint64 {
	_, own := dependenciesOf(row.Tags)
	if tags, ok := own.(*validity.Tagged); ok {
		return tags.Hashes()
	}
	return nil
}

// digest returns local.Entry.Digest for a value or its absence. Without a payload, each one counts as different.
func (e *Engine) digest(fill *store.Fill, negative bool) uint64 {
	if e.policy.LocalOnly {
		return placeholderDigest(rand.Uint64(), nil)
	}
	return fill.Digest(negative)
}

// tieToPlaceholder gives a loaded row the digest of its placeholder. If that predates an invalidation of the row's tags, no
// dependent entry could be verified with it, so the fill replaces it.
func (e *Engine) tieToPlaceholder(f *flight, fill *store.Fill, row *Row) {
	origin := f.Granted.Origin
	_, own := dependenciesOf(row.Tags)
	if tags, ok := own.(*validity.Tagged); ok && !e.rt.Tags.Track(tags.Hashes(), validity.TagStamp{Number: f.Granted.TagNumber}).Valid() {
		origin = store.NewOrigin()
		fill.Placeholder = origin
	}
	row.Digest = placeholderDigest(origin, tagHashes(row))
}

// acceptPlaceholders is acceptAll for placeholders. Each confirms the local value that belongs to it.
func (e *Engine) acceptPlaceholders(ctx context.Context, flights []*flight) (rest []*flight) {
	for _, f := range flights {
		if f.State == store.StateFound {
			if row := e.confirmedRow(ctx, f); row != nil {
				e.completeLocally(f, row)
				continue
			}
			f.RejectPlaceholder()
		}
		rest = append(rest, f)
	}
	return rest
}

func (e *Engine) confirmedRow(ctx context.Context, f *flight) *Row {
	row := e.Local.Get(f.Hash, f.Key)
	if row == nil || row.Digest != placeholderDigest(f.Origin(), tagHashes(row)) || !f.TagsSynced || !f.need.acceptsOrigin(row.Origin) {
		return nil
	}
	if deps, _ := dependenciesOf(row.Tags); deps != nil && !e.verifyList(ctx, deps.encoded) {
		return nil
	}
	return row
}
