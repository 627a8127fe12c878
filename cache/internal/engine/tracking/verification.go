package tracking

import (
	"context"
	"slices"

	"github.com/go-nearside/nearside/cache/internal/depend"
	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/tiers"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/cache/internal/validity"
	"github.com/go-nearside/nearside/internal/servertime"
)

// verification is the state of one call of Verifier.Verify.
type verification struct {
	Options
	client *base.Client
	find   func(name string) *tiers.Tiers
	now    servertime.Client

	checks []check // those that no local copy has answered
	reads  map[readID]*tiers.Item
	caches []innerReads
}

// check is a dependency with the read of its key.
type check struct {
	*dependency
	result *Verified
	read   *tiers.Item
}

// innerReads are the reads of one inner cache.
type innerReads struct {
	inner *tiers.Tiers
	items []*tiers.Item
}

// add decodes a list, and checks what it can in the local tiers. An entry without a list is invalid.
func (v *verification) add(result *Verified, encoded string) {
	list, err := v.decode(encoded)
	result.List = list
	if err != nil {
		result.Verdict = validity.Invalid
		return
	}

	for i := range list.items {
		d := &list.items[i]
		if !d.verifiable() {
			v.judge(result, d, validity.Invalid)
			continue
		}
		d.hash = d.inner.Keys.Hash(d.Key)
		if row := v.confirmingCopy(d); row != nil {
			v.acceptCopy(result, d, row)
			continue
		}
		v.checks = append(v.checks, check{dependency: d, result: result, read: v.readOf(d)})
	}
}

// decode returns a list with the caches of its items. After an error, it has no items.
func (v *verification) decode(encoded string) (*List, error) {
	list := newList()
	list.encoded = encoded

	var inner *tiers.Tiers
	err := depend.Decode(encoded, func(item depend.Item, remaining int) {
		if inner == nil || inner.Name != item.Cache {
			inner = v.find(item.Cache)
		}
		list.items = slices.Grow(list.items, 1+remaining)
		list.items = append(list.items, dependency{Item: item, inner: inner})
	})
	if err != nil {
		list.items = nil
	}
	return list, err
}

// verifiable reports whether this process can tell if the inner entry was invalidated.
func (d *dependency) verifiable() bool {
	if d.inner == nil || d.inner.Ended() {
		return false
	}
	return d.Digest == depend.NoEntry || d.Tagged == d.inner.Kind.Tagged
}

// confirmingCopy returns the local copy that confirms a dependency, or nil. One that differs proves nothing, because
// it may be older than the outer entry.
func (v *verification) confirmingCopy(d *dependency) *base.Row {
	if v.Consistent || !d.inner.Kind.HasLocal {
		return nil
	}
	row := d.inner.Local.Find(d.hash, v.now)
	if row == nil || !d.matches(row.Digest, row.Origin) {
		return nil
	}
	return row
}

// acceptCopy judges a dependency by the result of confirmingCopy.
func (v *verification) acceptCopy(result *Verified, d *dependency, row *base.Row) {
	d.tags = OwnTags(row.Tags)
	d.stamp = packStamp(row.Stamp)
	result.List.until = min(result.List.until, row.Expires)
	if row.Lagging {
		result.LagLimit = base.Earlier(result.LagLimit, row.Expires)
	}
	v.judge(result, d, validity.Valid)
}

// readOf returns the read of a dependency's key, which all entries of the verification share.
func (v *verification) readOf(d *dependency) *tiers.Item {
	id := readID{inner: d.inner, key: d.Key}
	if item := v.reads[id]; item != nil {
		return item
	}

	item := new(tiers.Item)
	d.inner.Begin(item, base.Address{Physical: d.inner.Keys.Prefix + d.Key, Hash: d.hash})
	if v.reads == nil {
		v.reads = map[readID]*tiers.Item{}
	}
	v.reads[id] = item

	i := slices.IndexFunc(v.caches, func(c innerReads) bool { return c.inner == d.inner })
	if i < 0 {
		i = len(v.caches)
		v.caches = append(v.caches, innerReads{inner: d.inner})
	}
	v.caches[i].items = append(v.caches[i].items, item)
	return item
}

// finish judges the remaining dependencies by the entries in the store.
func (v *verification) finish(ctx context.Context) {
	if len(v.checks) == 0 {
		return
	}
	v.readStore(ctx)

	verdicts := make([]validity.Verdict, len(v.checks))
	for i, c := range v.checks {
		verdicts[i] = v.compareEntry(c)
	}
	v.resolveOldTags(ctx, verdicts)

	for i, c := range v.checks {
		verdict := verdicts[i]
		if verdict == validity.Valid && c.Tagged {
			verdict = v.checkTags(c)
		}
		c.stamp = packStamp(c.read.Stamp)
		v.limitLifetime(c)
		v.judge(c.result, c.dependency, verdict)
	}
}

func (v *verification) readStore(ctx context.Context) {
	var batches []store.Batch
	for _, c := range v.caches {
		batch := c.inner.NewBatch(ctx, c.items, tiers.ReadOptions{Probe: true, Latest: v.Consistent})
		if len(batch.Requests) > 0 {
			batches = append(batches, batch)
		}
	}
	v.client.Backend.ReadBatches(ctx, batches)
}

// compareEntry applies all checks except that of the inner entry's tags.
func (v *verification) compareEntry(c check) validity.Verdict {
	read := c.read
	if read.State == store.StateUnknown {
		if read.DeletePending { // the store has not failed, so Policy.Fallback does not apply
			return validity.Invalid
		}
		return validity.Unknown
	}

	unreadable := read.Unreadable || read.State == store.StateNewer || read.IsCompanion()
	if unreadable && c.inner.Kind.Authoritative { // it must not pass for an absent value
		return validity.Invalid
	}

	found := read.State == store.StateFound
	expiredCounts := v.Stale && read.Stale && c.Digest != depend.NoEntry
	var digest, origin uint64
	switch {
	case found && c.inner.Kind.Placeholders, read.IsPlaceholder():
		origin = read.Origin()
		digest = depend.PlaceholderDigest(origin, c.Tags)
	case found, expiredCounts:
		payload, _, err := read.Payload()
		if err != nil {
			return validity.Invalid
		}
		origin = read.Origin()
		digest = read.Digest(payload)
	default:
		digest = depend.NoEntry
	}

	if !c.matches(digest, origin) {
		return validity.Invalid
	}
	return validity.Valid
}

// resolveOldTags looks up the tags of the valid inner entries that predate the invalidations that this process has
// followed.
func (v *verification) resolveOldTags(ctx context.Context, verdicts []validity.Verdict) {
	var old []validity.OldEntry
	for i, c := range v.checks {
		needsTags := verdicts[i] == validity.Valid && c.Tagged
		if needsTags && c.read.TagsSynced && v.client.Tags.NeedsLookup(*c.read.TagNumber()) {
			old = append(old, validity.OldEntry{Hashes: c.Tags, Number: c.read.TagNumber()})
		}
	}
	if len(old) > 0 {
		v.client.Tags.Resolve(ctx, old)
	}
}

// checkTags gives a dependency the tags of its inner entry, and returns their verdict.
func (v *verification) checkTags(c check) validity.Verdict {
	c.tags = v.client.Tags.Track(c.Tags, validity.TagStamp{Number: *c.read.TagNumber()})
	verdict := c.tags.Check()
	if verdict == validity.Valid && !c.read.TagsSynced {
		return validity.Unknown
	}
	return verdict
}

// limitLifetime keeps a local copy of the outer entry from outliving one of the inner entry.
func (v *verification) limitLifetime(c check) {
	life := tiers.Lifetime{From: v.now, TTL: c.inner.Policy.TTL}
	if c.Digest != depend.NoEntry {
		life = tiers.Lifetime{From: c.read.ServerTime.Now, TTL: c.read.TTL()}
		if c.read.State == store.StateFound {
			c.result.LagLimit = base.Earlier(c.result.LagLimit, c.inner.LagLimitOf(&c.read.Lookup))
		}
	}
	list := c.result.List
	list.until = min(list.until, c.inner.LocalExpiry(c.read, life))
}

// judge records the verdict of one dependency. Invalid takes precedence over Unknown.
func (v *verification) judge(result *Verified, d *dependency, verdict validity.Verdict) {
	if result.Verdict != validity.Invalid && verdict != validity.Valid {
		result.Verdict = verdict
	}
	if v.Each != nil {
		v.Each(Status{Cache: d.Cache, Key: d.Key, Current: verdict == validity.Valid})
	}
}
