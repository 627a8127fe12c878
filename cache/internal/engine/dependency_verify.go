package engine

import (
	"context"
	"slices"
	"strings"

	"github.com/go-nearside/nearside/cache/internal/depend"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/cache/internal/validity"
)

// verified is the result of checking the dependencies of an entry from the store.
type verified struct {
	deps    *dependencies // nil if the entry has no list
	verdict validity.Verdict
	ticket  uint64 // see Answer.ticket
	expires int64  // the earliest lag limit of the inner entries, or 0; they may equal the recorded ones only until then
}

// verifyOptions modify a verification.
type verifyOptions struct {
	consistent bool // local copies, cached epochs and known tags do not count
	stale      bool // an inner entry may have expired, as long as it was not invalidated
	// each, if set, receives the verdict of every dependency.
	each func(*dependency, validity.Verdict)
}

// verifyFound sets the result of verification for the flights that have found an encoded entry.
func (e *Engine) verifyFound(ctx context.Context, flights []*flight, consistent bool) {
	var found []*flight
	var lookups []*store.Lookup
	for _, f := range flights {
		if f.verified = (verified{}); f.State == store.StateFound && f.Entry == nil && e.needsVerification(&f.Lookup) {
			found, lookups, consistent = append(found, f), append(lookups, &f.Lookup), consistent || f.need.since != 0
		}
	}
	for i, result := range e.verifyDependencies(ctx, verifyOptions{consistent: consistent}, lookups...) {
		found[i].verified = result
	}
}

// needsVerification also applies to a cache without the option, if another process has it.
func (e *Engine) needsVerification(l *store.Lookup) bool {
	return e.policy.TrackDependencies || l.Dependencies() != ""
}

// verifyDependencies checks entries with one read of the store for all their inner keys. It decodes no inner value.
func (e *Engine) verifyDependencies(ctx context.Context, options verifyOptions, lookups ...*store.Lookup) []verified {
	if len(lookups) == 0 {
		return nil
	}
	v := verification{rt: e.rt, verifyOptions: options, now: e.rt.Clock.Checked()}
	results, ticket := make([]verified, len(lookups)), e.tickets.Add(1)
	for i, l := range lookups {
		if results[i].ticket = ticket; e.needsVerification(l) {
			v.add(&results[i], strings.Clone(l.Dependencies()))
		}
	}
	if len(v.checks) > 0 {
		v.read(ctx)
		v.compare(ctx)
	}
	return results
}

// verifyList reports whether the store confirms a list of dependencies.
func (e *Engine) verifyList(ctx context.Context, list string) bool {
	v := verification{rt: e.rt, verifyOptions: verifyOptions{consistent: true}, now: e.rt.Clock.Checked()}
	var result verified
	if v.add(&result, list); len(v.checks) > 0 {
		v.read(ctx)
		v.compare(ctx)
	}
	return result.verdict == validity.Valid
}

// verification is the state of verifyDependencies.
type verification struct {
	verifyOptions
	rt     *Runtime
	now    int64
	checks []innerCheck // those that no local copy has answered
	reads  map[readID]*flight
	caches []innerCache
}

// innerCheck is a dependency with the read of its key. That flight only carries the request, and is never joined.
type innerCheck struct {
	*dependency
	result *verified
	read   *flight
}

type innerCache struct {
	engine *Engine
	reads  []*flight
}

// add decodes a list, and checks what it can in the local tiers. An entry without a list is invalid.
func (v *verification) add(result *verified, list string) {
	deps := newDependencies()
	var inner *Engine
	err := depend.Decode(list, func(it depend.Item, remaining int) {
		if inner == nil || inner.Name != it.Cache {
			inner = v.rt.Lookup(it.Cache)
		}
		deps.list = append(slices.Grow(deps.list, 1+remaining), dependency{Item: it, engine: inner})
	})
	if result.deps, deps.encoded = deps, list; err != nil {
		result.verdict, deps.list = validity.Invalid, nil
	}
	for i := range deps.list {
		d := &deps.list[i]
		if d.engine == nil || d.engine.ended() || d.Digest != depend.NoEntry && d.Tagged != (d.engine.values.Tags != nil) {
			v.judge(result, d, validity.Invalid) // this process cannot tell whether it was invalidated
			continue
		}
		if d.hash = d.engine.keys.Hash(d.Key); v.matchLocally(d, result) {
			v.judge(result, d, validity.Valid)
		} else {
			v.checks = append(v.checks, innerCheck{d, result, v.readOf(d)})
		}
	}
}

// matchLocally reports whether a local copy confirms a dependency. One that differs proves nothing, because it may
// be older than the outer entry.
func (v *verification) matchLocally(d *dependency, result *verified) bool {
	if v.consistent || d.engine.Local == nil {
		return false
	}
	row := d.engine.Local.Find(d.hash, v.now)
	if row == nil || !d.matches(row.Digest, row.Origin) {
		return false
	}
	_, own := dependenciesOf(row.Tags)
	d.tags, _ = own.(*validity.Tagged)
	d.stamp, result.deps.until = packStamp(row.Stamp), min(result.deps.until, row.Expires)
	if row.Lagging {
		result.expires = earlier(result.expires, row.Expires)
	}
	return true
}

// readOf returns the read of a dependency's key, which all entries of the verification share.
func (v *verification) readOf(d *dependency) *flight {
	id := readID{engine: d.engine, key: d.Key}
	if f := v.reads[id]; f != nil {
		return f
	}
	if v.reads == nil {
		v.reads = map[readID]*flight{}
	}
	f := new(flight)
	d.engine.begin(f, nil, d.engine.keys.Prefix+d.Key, d.hash)
	i := slices.IndexFunc(v.caches, func(c innerCache) bool { return c.engine == d.engine })
	if i < 0 {
		i, v.caches = len(v.caches), append(v.caches, innerCache{engine: d.engine})
	}
	v.reads[id], v.caches[i].reads = f, append(v.caches[i].reads, f)
	return f
}

func (v *verification) read(ctx context.Context) {
	var batches []store.Batch
	for _, c := range v.caches {
		if batch := c.engine.batchOf(ctx, c.reads, lookupOptions{probe: true, latest: v.consistent}); len(batch.Requests) > 0 {
			batches = append(batches, batch)
		}
	}
	v.rt.Backend.ReadBatches(ctx, batches)
}

// compare judges the dependencies by what the store has returned.
func (v *verification) compare(ctx context.Context) {
	verdicts := make([]validity.Verdict, len(v.checks))
	var old []validity.OldEntry
	for i, c := range v.checks {
		if verdicts[i] = v.compareEntry(c); verdicts[i] == validity.Valid && c.Tagged && c.read.TagsSynced && v.rt.Tags.NeedsLookup(*c.read.TagNumber()) {
			old = append(old, validity.OldEntry{Hashes: c.Tags, Number: c.read.TagNumber()})
		}
	}
	if len(old) > 0 {
		v.rt.Tags.Resolve(ctx, old)
	}
	for i, c := range v.checks {
		f, verdict := c.read, verdicts[i]
		if verdict == validity.Valid && c.Tagged {
			c.tags = v.rt.Tags.Track(c.Tags, validity.TagStamp{Number: *f.TagNumber()})
			if verdict = c.tags.Check(); verdict == validity.Valid && !f.TagsSynced {
				verdict = validity.Unknown
			}
		}
		life := lifetime{from: v.now, ttl: c.engine.policy.TTL}
		if c.Digest != depend.NoEntry {
			life = lifetime{from: f.ServerTime.Now, ttl: f.TTL()}
			if f.State == store.StateFound {
				c.result.expires = earlier(c.result.expires, c.engine.lagExpiry(f.Loaded(), life.from+int64(life.ttl)))
			}
		}
		c.stamp, c.result.deps.until = packStamp(f.Stamp), min(c.result.deps.until, c.engine.localExpiry(&f.target, life))
		v.judge(c.result, c.dependency, verdict)
	}
}

// compareEntry applies all checks except that of the inner entry's tags.
func (v *verification) compareEntry(c innerCheck) validity.Verdict {
	f, digest, origin := c.read, uint64(depend.NoEntry), uint64(0)
	switch {
	case f.State == store.StateUnknown && f.deletePending: // the store has not failed, so Policy.Fallback does not apply
		return validity.Invalid
	case f.State == store.StateUnknown:
		return validity.Unknown
	case f.State == store.StateFound && c.engine.placeholders:
		digest, origin = placeholderDigest(f.Origin(), c.Tags), f.Origin()
	case f.State == store.StateFound, v.stale && f.Stale && c.Digest != depend.NoEntry:
		payload, _, err := f.Payload()
		if err != nil {
			return validity.Invalid
		}
		digest, origin = f.Digest(payload), f.Origin()
	}
	if !c.matches(digest, origin) {
		return validity.Invalid
	}
	return validity.Valid
}

// judge records the verdict of one dependency. Invalid takes precedence over Unknown.
func (v *verification) judge(result *verified, d *dependency, verdict validity.Verdict) {
	if result.verdict != validity.Invalid && verdict != validity.Valid {
		result.verdict = verdict
	}
	if v.each != nil {
		v.each(d, verdict)
	}
}
