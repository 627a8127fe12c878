package reading

import (
	"context"
	"fmt"
	"slices"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/entry"
	"github.com/go-nearside/nearside/cache/internal/engine/tiers"
	"github.com/go-nearside/nearside/cache/internal/engine/tracking"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/cache/internal/validity"
)

// Finder reads entries from the store, checks them, and keeps local copies of the valid ones.
type Finder struct {
	*base.Cache
	tiers    *tiers.Tiers
	entries  *entry.Converter
	verifier *tracking.Verifier
	flights  *flightTable
	ages     ageRecorder
}

type lookupOptions struct {
	tiers.ReadOptions
	mayLease bool // a single key may be leased by its read
}

// lookup reads flights from the store and completes the hits. It returns the others in a new slice.
func (fi *Finder) lookup(ctx context.Context, flights []*flight, options lookupOptions) (missed []*flight) {
	if options.mayLease && len(flights) == 1 && flights[0].mayReadOrLease() {
		fi.tiers.ReadOrLease(ctx, &flights[0].Item) // allocates nothing
	} else {
		fi.readBatch(ctx, flights, options.ReadOptions)
	}
	return fi.acceptAll(ctx, flights, options.Latest)
}

// readsStore reports whether a flight looks for an entry in the store.
func (f *flight) readsStore() bool { return f.need.purpose.readsStore() && !f.need.unverified }

func (f *flight) mayReadOrLease() bool {
	allowed := f.readsStore() && f.need.purpose.storesLoads() && f.MayRead(tiers.ReadOptions{})
	return allowed && f.Epoch != 0
}

func (fi *Finder) readBatch(ctx context.Context, flights []*flight, options tiers.ReadOptions) {
	items := make([]*tiers.Item, 0, 1) // on the stack for a single key
	items = slices.Grow(items, len(flights))
	for _, f := range flights {
		if f.readsStore() {
			items = append(items, &f.Item)
		}
	}

	batch := fi.tiers.NewBatch(ctx, items, options)
	if len(batch.Requests) > 0 {
		fi.tiers.Store.Read(ctx, batch.Requests, batch.Options)
	}
}

// acceptAll completes the flights for which the store has found a valid entry, and returns the others in a new slice.
func (fi *Finder) acceptAll(ctx context.Context, flights []*flight, consistent bool) (rest []*flight) {
	if !fi.Kind.Placeholders {
		fi.resolveTags(ctx, flights)
		fi.verifyDependencies(ctx, flights, consistent)
	}

	for _, f := range flights {
		switch {
		case f.State != store.StateFound:
		case fi.Kind.Placeholders, f.IsPlaceholder():
			fi.acceptPlaceholder(ctx, f)
		default:
			fi.accept(f)
		}
		if f.State != store.StateFound {
			rest = append(rest, f)
		}
		if f.Unreadable && fi.Kind.Authoritative {
			fi.reportUnreadable()
		}
	}
	return rest
}

func (fi *Finder) reportUnreadable() {
	fi.Counters.UnreadableAt.Store(fi.Now())
	fi.Warn("an authoritative cache has a value that it cannot read; restore its type and Policy.Schema, or give the new type a cache with another name", base.ErrUnreadable)
}

func (fi *Finder) resolveTags(ctx context.Context, flights []*flight) {
	if !fi.Kind.Tagged {
		return
	}
	items := make([]*tiers.Item, 0, 1) // on the stack for a single key
	for _, f := range flights {
		items = append(items, &f.Item)
	}
	fi.entries.ResolveTags(ctx, items...)
}

// verifyDependencies sets flight.verified for the flights that have found an encoded entry.
func (fi *Finder) verifyDependencies(ctx context.Context, flights []*flight, consistent bool) {
	var found []*flight
	var entries []*store.Lookup
	for _, f := range flights {
		f.verified = tracking.Verified{}
		encoded := f.State == store.StateFound && f.Entry == nil && !f.IsPlaceholder()
		if !encoded || !fi.verifier.Applies(&f.Lookup) {
			continue
		}
		found = append(found, f)
		entries = append(entries, &f.Lookup)
		consistent = consistent || f.need.strict()
	}

	results := fi.verifier.Verify(ctx, tracking.Options{Consistent: consistent}, entries...)
	for i, result := range results {
		found[i].verified = result
	}
}

// accept completes a flight with the entry that was found. An invalid entry becomes a miss instead, and an
// unverifiable one a failure of the store.
func (fi *Finder) accept(f *flight) {
	if f.Entry != nil { // the store keeps decoded entries, and has checked them
		if f.need.acceptsOrigin(f.Entry.Origin) {
			fi.completeLocally(f, f.Entry)
		} else {
			f.Reject()
		}
		return
	}
	unknownKeys := !f.anyContext && !fi.Lookups.SetOf(f.Lookups()).Known() // a load of this process reveals them
	if unknownKeys && !fi.Lookups.Learned() {                              // that load may fail, so the entry stays
		f.stale = new(f.Lookup)
		f.Lookup = store.Lookup{State: store.StateWriting}
		f.learning = true
		return
	}
	if unknownKeys || !f.need.acceptsOrigin(f.Origin()) {
		f.Reject()
		return
	}
	if f.verified.Verdict == validity.Invalid {
		fi.Counters.Outdated.Add(1)
		f.outdated = true
		f.Reject()
		return
	}

	decoded, err := fi.entries.Decode(&f.Item, &f.Lookup, f.verified)
	switch {
	case err != nil:
		fi.rejectUndecodable(f, err)
	case decoded.Verdict == validity.Unknown:
		f.Lookup = store.Lookup{}
	case decoded.Verdict == validity.Invalid:
		fi.Counters.InvalidFrames.Add(1)
		f.Reject()
	default:
		fi.completeHit(f, decoded)
	}
}

func (fi *Finder) rejectUndecodable(f *flight, err error) {
	fi.Counters.DecodeErrors.Add(1)
	if fi.Kind.Authoritative { // a miss would mean that a token is not revoked
		fi.flights.complete(f, Answer{Err: fmt.Errorf("%w: decode: %w", base.ErrCodec, err)})
		return
	}
	fi.Warn("failed to decode a Redis entry; it will be replaced", err)
	f.Reject()
}

// hitsPerAge is the number of hits in the store for each one whose age is recorded.
const hitsPerAge = 16

// completeHit completes a flight with a valid entry from the store, and keeps a local copy.
func (fi *Finder) completeHit(f *flight, decoded entry.Decoded) {
	a := storedAnswer(&f.Item, decoded.Row, f.verified)
	if f.need.purpose.countsHits() {
		hits := fi.Counters.RedisHits.Add(1)
		if hits%hitsPerAge == 0 {
			fi.ages.record(&a)
		}
	}

	life := tiers.Lifetime{From: f.ServerTime.Now, TTL: f.TTL(), StaleEnd: f.StaleEnd(fi.Policy.StaleTTL)}
	if a.LagLimit != 0 { // an inner entry that has confirmed it may come from a lagging replica
		life.StaleEnd = 0
	}
	a.LagLimit = base.Earlier(a.LagLimit, fi.tiers.LagLimitOf(&f.Lookup))
	a.Row.Lagging = a.LagLimit != 0

	if f.HandedOff {
		a.Origin = 0
		a.handedOff = true
	} else {
		cost := fi.entries.Cost(&f.Item, a.Row, decoded.Payload)
		a.localExpiry = fi.tiers.StoreCopy(&f.Item, a.Row, cost, life)
	}
	fi.flights.complete(f, a)
}

// storedAnswer returns the answer for a row that was decoded from the store. inner is the result for its dependencies.
func storedAnswer(item *tiers.Item, row *base.Row, inner tracking.Verified) Answer {
	return Answer{
		Row:         row,
		Err:         base.Absence(row),
		Tier:        base.TierRedis,
		Why:         base.WhyHit,
		Loaded:      row.Loaded,
		Origin:      row.Origin,
		Tags:        row.Tags,
		LagLimit:    inner.LagLimit,
		lookups:     row.Lookups,
		tagSequence: item.Tags.Sequence,
		ticket:      inner.Ticket,
	}
}

// completeLocally completes a flight with an entry of the local tier.
func (fi *Finder) completeLocally(f *flight, row *base.Row) {
	if f.need.purpose.countsHits() {
		fi.tiers.Local.CountHits(1)
	}
	fi.flights.complete(f, LocalAnswer(row))
}

// acceptPlaceholder is accept for a placeholder, which confirms the local value that belongs to it.
func (fi *Finder) acceptPlaceholder(ctx context.Context, f *flight) {
	if row := fi.confirmedRow(ctx, f); row != nil {
		fi.completeLocally(f, row)
	} else {
		f.RejectPlaceholder()
	}
}

// confirmedRow returns the local value that belongs to the placeholder that a flight has found, or nil.
func (fi *Finder) confirmedRow(ctx context.Context, f *flight) *base.Row {
	mustLoad := f.isRefresh() && f.group != nil // the probe of an audit has that purpose too, but no group
	if mustLoad || !fi.Kind.HasLocal {
		return nil
	}
	row := fi.tiers.Local.Get(f.Hash, f.Key)
	if row == nil || row.Digest != entry.PlaceholderDigest(f.Origin(), row) {
		return nil
	}
	if !f.TagsSynced || !f.need.acceptsOrigin(row.Origin) {
		return nil
	}
	if list := tracking.ListOf(row.Tags); list != nil && !fi.verifier.Confirms(ctx, list) {
		return nil
	}
	return row
}
