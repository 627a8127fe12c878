package cache

import (
	"context"

	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/cache/internal/validity"
)

// Package store checks a frame's key, schema, type and epoch. The checks in this file need the
// decoded value. Every reader of a Redis entry calls resolveTags and then verify.

// verify decodes a frame and checks its tags. err is the codec's error, if any.
func (c *Cache[K, V]) verify(key K, f *store.Frame, snapshot *validity.Snapshot) (a answer[V], verdict validity.Verdict, err error) {
	a = answer[V]{tier: TierRedis, why: WhyHit, origin: f.Origin(), err: absence(f.Kind == store.KindNegative), tagSequence: snapshot.Tags.Sequence}
	if a.value, err = c.decode(f); err != nil {
		return a, validity.Invalid, err
	}
	if a.tags, verdict = c.checkTags(key, a.value, validity.TagStamp{Number: f.Tags}); verdict == validity.Valid && !snapshot.TagsSynced {
		verdict = validity.Unknown
	}
	return a, verdict, nil
}

// invalidVersion returns the version of a frame that one of its tags has invalidated, or 0. The fill script
// cannot check tags, so it would protect that version.
func (c *Cache[K, V]) invalidVersion(key K, f *store.Frame, snapshot *validity.Snapshot) uint64 {
	if c.hooks.Tags != nil && f.Version != 0 {
		if _, verdict, _ := c.verify(key, f, snapshot); verdict == validity.Invalid {
			return f.Version
		}
	}
	return 0
}

// checkTags returns the tags of a value whose load began at the given stamp, and their verdict. The
// tags are nil if the cache has no hook or the hook fails.
func (c *Cache[K, V]) checkTags(key K, value V, loaded validity.TagStamp) (local.Tags, validity.Verdict) {
	if c.hooks.Tags == nil {
		return nil, validity.Valid
	}
	hashes, ok := c.tagsOf(key, value)
	if !ok {
		return nil, validity.Invalid
	}
	tags := c.client.tags.Track(hashes, loaded)
	return tags, tags.Check()
}

// needsTagLookup reports whether a lookup found an entry that predates the tag invalidations that
// this process has followed.
func (c *Cache[K, V]) needsTagLookup(f *flight[K, V], r *store.Lookup) bool {
	return c.hooks.Tags != nil && f.TagsSynced && (r.State == store.StateFound || r.Stale) && c.client.tags.NeedsLookup(r.Frame.Tags)
}

// resolveTags looks up the tags of all such entries together. They are decoded here and again by
// verify, which keeps the common path free of this case.
func (c *Cache[K, V]) resolveTags(ctx context.Context, attempts ...*attempt[K, V]) {
	var old []validity.OldEntry
	for _, a := range attempts {
		if !c.needsTagLookup(a.flight, &a.reading) {
			continue
		}
		if value, err := c.decode(&a.reading.Frame); err == nil {
			if hashes, ok := c.tagsOf(a.key, value); ok {
				old = append(old, validity.OldEntry{Hashes: hashes, Number: &a.reading.Frame.Tags})
			}
		}
	}
	if len(old) > 0 {
		c.client.tags.Resolve(ctx, old)
	}
}

// validFor reports whether a shared answer may go to a caller that arrived at the given sequence of
// tag invalidations. A value's tags are unknown until it has been loaded, so callers join a flight
// regardless of tags and check afterwards.
func (a *answer[V]) validFor(tagSequence uint64) bool {
	if a.tagSequence >= tagSequence || !a.describesRow() {
		return true
	}
	return a.tags != nil && a.tags.Valid()
}

// describesRow reports whether the answer is a value or an absence, as opposed to a failure.
func (a *answer[V]) describesRow() bool {
	return a.err == nil || a.err == ErrNotFound || possiblyAbsent(a.err)
}
