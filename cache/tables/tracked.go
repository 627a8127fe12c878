package tables

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/internal/engine/loading"
	"github.com/go-nearside/nearside/internal/hook"
)

// The entry of a cache that tracks dependencies has the tags of the results that its loader has read. A deploy that changes a
// declaration ends the invalidation of its old tags, although such entries are still in Redis. So they also depend on an entry
// of a cache that is named after all declarations. A process that lacks that cache treats them as misses.

// openDeclarationsLocked opens that cache.
func (s *Set) openDeclarationsLocked() (err error) {
	var prefixes []string
	for _, r := range s.rules {
		prefixes = append(prefixes, r.prefix)
	}
	slices.Sort(prefixes)
	name := fmt.Sprintf("%s %.8x", tokenName, sha256.Sum256(fmt.Append(nil, prefixes)))

	load := func(context.Context, string) (struct{}, error) { return struct{}{}, nil }
	hooks := cache.Hooks[string, struct{}]{Cost: func(struct{}) int64 { return 0 }}
	s.declarations, err = cache.New(s.client, name, cache.Single(load), cache.Policy{TTL: tokenTTL, LocalOnly: true}, hooks)
	if err != nil {
		return err
	}
	hook.Of(s.declarations).Hide()
	s.closers = append(s.closers, s.declarations.Close)
	return nil
}

// trackDeclarations makes a loader that tracks dependencies depend on the declarations.
func (s *Set) trackDeclarations(ctx context.Context) {
	if loading.RecorderOf(ctx) != nil {
		_, _ = s.declarations.Get(ctx, tokenName) // after a failure, the loader's result is not stored
	}
}

// keepUncached stops a loader that tracks dependencies from storing its result, which the feed would not invalidate.
func keepUncached(ctx context.Context) { loading.RecorderOf(ctx).RecordUncached() }
