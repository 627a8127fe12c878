package entry

import (
	"math/rand/v2"

	"github.com/go-nearside/nearside/cache/internal/depend"
	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/tracking"
	"github.com/go-nearside/nearside/cache/internal/frame"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/cache/internal/validity"
)

// With Policy.LocalOnly, values are never encoded. They take the usual steps, but a shared store holds placeholders for
// them (see store.WithPlaceholders). So it does in any cache for a value that the codec does not preserve. A row's digest names the
// placeholder under which it was loaded or written.

// NeedsPlaceholder reports whether the store gets a placeholder for a fill.
func (c *Converter) NeedsPlaceholder(fill *store.Fill) bool {
	return c.Kind.Placeholders || c.Kind.Shared && fill.LocalOnly
}

// Digest returns local.Entry.Digest for a value or its absence. Without a payload, each one counts as different.
func (c *Converter) Digest(fill *store.Fill, negative bool) uint64 {
	if c.Kind.LiveObjects || fill.LocalOnly {
		return depend.PlaceholderDigest(rand.Uint64(), nil)
	}
	return fill.Digest(negative)
}

// PlaceholderDigest returns the digest of a row that belongs to the placeholder with an origin.
func PlaceholderDigest(origin uint64, row *base.Row) uint64 {
	var hashes []uint64
	if own := tracking.OwnTags(row.Tags); own != nil {
		hashes = own.Hashes()
	}
	return depend.PlaceholderDigest(origin, hashes)
}

// PlaceholderFor returns the origin of the placeholder for a row that was loaded under a lease. If the present one
// predates an invalidation of the row's tags, no dependent entry could be verified with it, so the fill must replace it.
func (c *Converter) PlaceholderFor(row *base.Row, lease *store.Grant) (origin uint64, replace bool) {
	if !lease.IsPlaceholder() { // the fill stores the first one
		return row.Origin, false
	}
	own := tracking.OwnTags(row.Tags)
	if own == nil {
		return lease.Origin, false
	}
	sincePlaceholder := c.Client.Tags.Track(own.Hashes(), validity.TagStamp{Number: lease.TagNumber})
	if sincePlaceholder.Valid() {
		return lease.Origin, false
	}
	return frame.NewOrigin(), true
}
