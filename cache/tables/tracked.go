package tables

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/loading"
	"github.com/go-nearside/nearside/cache/internal/wrapped"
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
	wrapped.EngineOf(s.declarations).HideLoads()
	s.closers = append(s.closers, s.declarations.Close)
	return nil
}

// trackDeclarations makes a loader that tracks dependencies depend on the declarations.
func (s *Set) trackDeclarations(ctx context.Context) {
	if loading.RecorderOf(ctx) != nil {
		_, _ = s.declarations.Get(ctx, tokenName) // after a failure, the loader's result is not stored
	}
}

// reportUntracked reports a cache that stores what it has read from an entry that depends on f. The feed invalidates that entry,
// but not what is built from it.
func (f *function) reportUntracked(reader, through *base.Cache) {
	by := "a loader or Update that does not pass its context"
	if reader != nil {
		by = fmt.Sprintf("an untracked loader or Update of %q", reader.Name)
	}
	f.report("untracked", fmt.Sprintf("is read through the cache %q by %s", through.Name, by),
		"the latter can keep a stale result until its TTL expires",
		"call the function from there directly, or read the cache in between with cache.Bypass; for a loader, you can instead set Policy.TrackDependencies and pass its context")
}

// keepUncached stops a loader that tracks dependencies from storing its result, which the feed would not invalidate.
func keepUncached(ctx context.Context) {
	if recorder := loading.RecorderOf(ctx); recorder != nil {
		recorder.RecordUncached()
	}
}
