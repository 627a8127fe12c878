// Package nesting defines how a batch of invalidations handles caches that are built from each other without
// Policy.TrackDependencies.
package nesting

import "github.com/go-nearside/nearside/internal/transport"

// MaxDepth is the longest supported chain of caches.
const MaxDepth = 4

// Rounds returns how often to send a batch that affects the given number of caches and tag sets. tags is the highest
// number of tags in one of those sets.
//
// An outer entry can be rebuilt from an inner one that has not been deleted yet. A writer does not
// know the nesting order, but each round leaves one more level clean. A tag set can cover several
// levels, which take one round only if one command invalidates all their tags.
func Rounds(targets, tags int) int {
	if tags > transport.MaxBatch {
		return MaxDepth
	}
	return min(targets, MaxDepth)
}
