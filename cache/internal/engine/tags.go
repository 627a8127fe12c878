package engine

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/cespare/xxhash/v2"

	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/cache/internal/validity"
	"github.com/go-nearside/nearside/internal/option"
)

// The store checks an entry's key, schema, type and epoch. Tags follow from the decoded value, so every reader of an
// encoded entry calls resolveTags and then verify.

const (
	MaxTags     = 1000
	maxTagBytes = 1024
)

// HashTags returns the hashes of the valid tags, and an error if there are others.
func HashTags(tags []string) ([]uint64, error) {
	hashes := make([]uint64, 0, len(tags))
	var errs []error
	for _, tag := range tags {
		if n := len(tag); n == 0 || n > maxTagBytes {
			errs = append(errs, option.Refuse("a tag", fmt.Sprintf("%d bytes long", n), fmt.Sprintf("must be 1 to %d bytes", maxTagBytes)))
		} else {
			hashes = append(hashes, xxhash.Sum64String(tag))
		}
	}
	return hashes, errors.Join(errs...)
}

// tagsOf calls Hooks.Tags. It reports false if the hook fails.
func (e *Engine) tagsOf(row *Row) (hashes []uint64, ok bool) {
	ok = !e.hookFailed("Hooks.Tags failed; the value is returned without being cached", func() (err error) {
		tags := e.values.Tags(row)
		if len(tags) > MaxTags {
			return option.Refuse("the number of tags", len(tags), fmt.Sprintf("must be at most %d", MaxTags))
		}
		hashes, err = HashTags(tags)
		return err
	})
	return hashes, ok
}

// checkTags sets the tags of a row whose load began at the given stamp, and returns their verdict. They stay nil if
// the cache has no hook or the hook fails.
func (e *Engine) checkTags(row *Row, loaded validity.TagStamp) validity.Verdict {
	if e.values.Tags == nil {
		return validity.Valid
	}
	hashes, ok := e.tagsOf(row)
	if !ok {
		return validity.Invalid
	}
	tags := e.rt.Tags.Track(hashes, loaded)
	row.Tags = tags
	return tags.Check()
}

// verify decodes an entry and checks its tags. The verdict includes that of its dependencies. err is the codec's error,
// if any.
func (e *Engine) verify(t *target, l *store.Lookup, inner verified) (a Answer, payload []byte, verdict validity.Verdict, err error) {
	row, payload, err := e.decodeLookup(t.Key, l)
	if err != nil {
		return a, nil, validity.Invalid, err
	}
	if verdict = e.checkTags(row, validity.TagStamp{Number: *l.TagNumber()}); verdict == validity.Valid && !t.TagsSynced {
		verdict = validity.Unknown
	}
	if verdict != validity.Invalid && inner.verdict != validity.Valid {
		verdict = inner.verdict
	}
	inner.deps.attach(row)
	return Answer{
		Row: row, Err: Absence(row), Tier: TierRedis, Why: WhyHit, Loaded: row.Loaded, Origin: row.Origin, tags: row.Tags, tagSequence: t.Tags.Sequence, ticket: inner.ticket,
		expires: inner.expires,
	}, payload, verdict, nil
}

// resolveTags looks up, in one request, the tags of entries that predate the invalidations that this process has
// followed. They are decoded here and again by verify, which keeps the common path free of this case.
func (e *Engine) resolveTags(ctx context.Context, targets ...*target) {
	var old []validity.OldEntry
	for _, t := range targets {
		if e.values.Tags == nil || !t.TagsSynced || t.Entry != nil || t.State != store.StateFound && !t.Stale || !e.rt.Tags.NeedsLookup(*t.TagNumber()) {
			continue
		}
		if row, _, err := e.decodeLookup(t.Key, &t.Lookup); err == nil {
			if hashes, ok := e.tagsOf(row); ok {
				old = append(old, validity.OldEntry{Hashes: hashes, Number: t.TagNumber()})
			}
		}
	}
	if len(old) > 0 {
		e.rt.Tags.Resolve(ctx, old)
	}
}

// invalidVersion returns the version of an entry that one of its tags has invalidated, or 0. The fill script cannot
// check tags, so it would protect that version.
func (e *Engine) invalidVersion(t *target, l *store.Lookup) uint64 {
	if e.values.Tags != nil && l.Version() != 0 {
		if _, _, verdict, _ := e.verify(t, l, verified{}); verdict == validity.Invalid {
			return l.Version()
		}
	}
	return 0
}

// tagChurn remembers the keys whose loads were recently discarded because of their own tags, or because their
// dependencies could not be recorded.
//
// Invalidating a key removes its lease, but invalidating a tag cannot. If a tag is invalidated faster than its entry
// loads, no result is ever stored, and instances would wait for each other's useless loads in turn. They therefore
// stop waiting for leases on such a key.
type tagChurn struct {
	slots [256]atomic.Pointer[churnRecord]
}

type churnRecord struct {
	hash  uint64
	until int64
}

func (t *tagChurn) record(hash uint64, until int64) {
	t.slots[hash%uint64(len(t.slots))].Store(&churnRecord{hash, until})
}

func (t *tagChurn) active(hash uint64, now int64) bool {
	r := t.slots[hash%uint64(len(t.slots))].Load()
	return r != nil && r.hash == hash && now < r.until
}
