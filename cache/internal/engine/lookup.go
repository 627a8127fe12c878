package engine

import (
	"context"
	"fmt"
	"slices"

	"github.com/go-nearside/nearside/cache/internal/mode"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/cache/internal/validity"
)

type lookupOptions struct {
	mayLease bool // a single key may be leased by its read
	probe    bool // no lease follows
	latest   bool // the epoch and tags must be read too
}

// lookup reads flights from the store and completes the hits. It returns the others in a new slice.
func (e *Engine) lookup(ctx context.Context, flights []*flight, options lookupOptions) (missed []*flight) {
	if f := flights; options.mayLease && len(f) == 1 && f[0].Epoch != 0 && f[0].mayRead(false) { // allocates nothing
		f[0].TagsSynced = e.Validity.SyncTags(ctx)
		e.store.ReadOrLease(ctx, &f[0].Request, e.rt.invalidated.take(f[0].Hash))
	} else if batch := e.batchOf(ctx, flights, options); len(batch.Requests) > 0 {
		e.store.Read(ctx, batch.Requests, batch.Options)
	}
	return e.acceptAll(ctx, flights, options.latest)
}

// mayRead reports whether the store may be read for a flight. A pending delete forbids that (design rule 7), except
// that a probe can ask for a value that a replayed delete spares.
func (f *flight) mayRead(probe bool) bool {
	return !f.need.direct && !f.need.unverified && f.State != store.StateGranted && (!f.deletePending || probe && f.Cutoff.Exact())
}

// batchOf prepares the read of the flights for which the store may be read.
func (e *Engine) batchOf(ctx context.Context, flights []*flight, options lookupOptions) store.Batch {
	var lackEpoch []*flight
	requests := make([]*store.Request, 0, len(flights))
	synced := false
	for _, f := range flights {
		if !f.mayRead(options.probe) {
			continue
		}
		if len(requests) == 0 {
			synced = e.Validity.SyncTags(ctx)
		}
		if f.TagsSynced, requests = synced, append(requests, &f.Request); options.latest || f.Epoch == 0 {
			f.Epoch, lackEpoch = 0, append(lackEpoch, f)
		}
	}
	read := store.ReadOptions{Final: options.probe}
	if options.latest {
		read.Tags = e.Validity.CatchUp
	}
	if lackEpoch != nil {
		read.OnEpoch = e.epochReceiver(lackEpoch)
	}
	return store.Batch{Store: e.store, Requests: requests, Options: read}
}

// epochReceiver must be called before the epoch is read. It returns a function that gives the result to flights.
func (e *Engine) epochReceiver(flights []*flight) func(epoch uint64) {
	read := e.Validity.Epochs.BeginRead()
	return func(epoch uint64) {
		generation, epoch := e.Validity.Epochs.Learn(read, epoch)
		for _, f := range flights {
			e.flights.setEpoch(f, epoch, read.Generation, generation)
		}
	}
}

// acceptAll completes the flights for which the store has found a valid entry, and returns the others in a new slice.
func (e *Engine) acceptAll(ctx context.Context, flights []*flight, consistent bool) (rest []*flight) {
	if e.placeholders {
		return e.acceptPlaceholders(ctx, flights)
	}
	if e.values.Tags != nil {
		targets := make([]*target, 0, 1)
		for _, f := range flights {
			targets = append(targets, &f.target)
		}
		e.resolveTags(ctx, targets...)
	}
	e.verifyFound(ctx, flights, consistent)
	for _, f := range flights {
		if f.State == store.StateFound {
			e.accept(f)
		}
		if f.State != store.StateFound {
			rest = append(rest, f)
		}
	}
	return rest
}

// accept completes a flight with the entry that was found, and keeps a local copy. An invalid entry becomes a miss
// instead, and an unverifiable one a failure of the store.
func (e *Engine) accept(f *flight) {
	if f.Entry != nil {
		if !f.need.acceptsOrigin(f.Entry.Origin) {
			f.Reject()
			return
		}
		e.completeLocally(f, f.Entry)
		return
	}
	if !f.need.acceptsOrigin(f.Origin()) {
		f.Reject()
		return
	}
	if f.verified.verdict == validity.Invalid {
		e.Counters.Outdated.Add(1)
		f.outdated = true
		f.Reject()
		return
	}
	a, payload, verdict, err := e.verify(&f.target, &f.Lookup, f.verified)
	switch {
	case verdict == validity.Unknown:
		f.Lookup = store.Lookup{}
	case err != nil && e.policy.Authoritative: // a miss would mean that a token is not revoked
		e.Counters.DecodeErrors.Add(1)
		e.complete(f, Answer{Err: fmt.Errorf("%w: decode: %w", ErrCodec, err)}, true)
	case err != nil:
		e.Counters.DecodeErrors.Add(1)
		e.warnHook("failed to decode a Redis entry; it will be replaced", err)
		f.Reject()
	case verdict == validity.Invalid:
		e.Counters.InvalidFrames.Add(1)
		f.Reject()
	default:
		if !f.group.inBackground() && e.Counters.RedisHits.Add(1)%16 == 0 {
			e.recordAge(&a)
		}
		life := lifetime{from: f.ServerTime.Now, ttl: f.TTL(), staleEnd: f.StaleEnd(e.policy.StaleTTL)}
		if a.expires != 0 { // an inner entry that has confirmed it may come from a lagging replica
			life.staleEnd = 0
		}
		a.expires = earlier(a.expires, e.lagExpiry(a.Loaded, life.from+int64(life.ttl)))
		if a.Row.Lagging = a.expires != 0; f.HandedOff {
			a.Origin, a.handedOff = 0, true
		} else {
			a.until = e.storeCopy(&f.target, a.Row, e.cost(&f.target, a.Row, payload), life)
		}
		e.complete(f, a, true)
	}
}

// completeLocally completes a flight with an entry of the local tier.
func (e *Engine) completeLocally(f *flight, row *Row) {
	if !f.group.inBackground() {
		e.Local.CountHits(1)
	}
	e.complete(f, LocalAnswer(row), true)
}

// probe reads the store without sharing flights or taking leases. It answers all ops if there is no loader.
// Otherwise it returns the unanswered ones, which in a consistent read may share only flights that are fresh enough.
func (e *Engine) probe(ctx context.Context, p *Plan, ops []*Op, consistent bool) (rest []*Op) {
	if err := e.enter(ctx); err != nil {
		failOps(ops, err)
		return nil
	}
	defer e.rt.Work.Leave()
	since, flights := e.rt.Clock.Now(), make([]*flight, 0, len(ops))
	for _, op := range ops {
		if e.begin(&op.own, op.Key, op.Physical, op.Hash); consistent || !e.completeFromFill(&op.own) {
			flights = append(flights, &op.own)
		}
	}
	if p.Loader == nil {
		e.lookupFinal(ctx, flights, consistent || e.policy.Authoritative) // the epoch shares the round trip
	} else {
		e.lookup(ctx, flights, lookupOptions{probe: true, latest: consistent})
	}
	e.refreshHits(ctx, p.Loader, flights)
	for _, op := range ops {
		switch f := &op.own; {
		case f.completed.Load():
			op.Result = &f.answer
		case p.Loader != nil && !consistent:
			op.own, rest = flight{}, append(rest, op)
		case p.Loader != nil:
			unverified := f.State == store.StateUnknown
			if op.need = (freshness{since: since, trial: p.trial, audit: p.audit, unverified: unverified, bypassed: unverified && f.deletePending}); f.State == store.StateLeased || e.placeholders {
				op.need.lease = f.Holder()
			}
			op.own, rest = flight{}, append(rest, op)
		case ctx.Err() != nil:
			op.Result = &Answer{Err: ctx.Err()}
		case f.State == store.StateUnknown && e.policy.FallbackError:
			op.Result = &Answer{Err: ErrUnavailable}
		case e.policy.Authoritative && (f.State == store.StateNewer || f.IsCompanion()):
			op.Result = &Answer{Err: fmt.Errorf("%w: %w", ErrCodec, store.ErrNewer)}
		default:
			e.Counters.Misses.Add(1)
			if op.Result = notCached; f.State != store.StateUnknown && mode.Of(ctx).Tracked {
				op.Result = &Answer{Err: ErrNotCached, noEntry: true, stamp: f.Stamp, until: e.localExpiry(&f.target, lifetime{from: since, ttl: e.policy.TTL})}
			}
		}
	}
	return rest
}

// lookupFinal is the lookup of a probe after which no lease script will check the expiry of an entry. A failover can make
// the server's time unknown during the read, which is then repeated once.
func (e *Engine) lookupFinal(ctx context.Context, flights []*flight, latest bool) {
	for range 2 {
		flights = slices.DeleteFunc(e.lookup(ctx, flights, lookupOptions{probe: true, latest: latest}), func(f *flight) bool { return !f.Stale || f.ServerTime.Known })
	}
	for _, f := range flights {
		f.Lookup = store.Lookup{}
	}
}

var notCached = &Answer{Err: ErrNotCached}

// completeFromFill completes a probe with a value that this process has loaded and is still storing.
func (e *Engine) completeFromFill(f *flight) bool {
	other := e.completedFlight(f)
	if other == nil || other.answer.Stale {
		return false
	}
	if arrived := e.arrive(); !other.answer.validFor(arrived) || e.tooOld(other, &other.answer, arrived) {
		return false
	}
	e.complete(f, other.answer, false)
	return true
}
