package engine

import (
	"cmp"
	"context"
	"math"
	"time"

	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/cache/internal/validity"
)

// answerAll completes the flights of a load. It returns the results to store, those whose keys were invalidated
// meanwhile, and the leases to release.
func (e *Engine) answerAll(g *loadGroup, flights []*flight, run *loadRun, filled <-chan struct{}) (fills, revoked []*store.Fill, unused []store.HeldLease) {
	answers, readAgain := make([]Answer, len(flights)), false
	now, bus := e.rt.Clock.Now(), e.rt.Backend.BusState()
	for i, f := range flights {
		a := &answers[i]
		*a = e.loadedAnswer(run.at(i), f.why(), run.began)
		a.tagSequence, a.ticket, a.filled = run.tags.Sequence, run.ticket, filled
		a.doubtful = g.outer.lacksContext() && e.foundNothing(a)
		fill, ttl := e.prepareFill(f, a, run), e.policy.TTL
		if fill != nil && !f.degraded() && e.superseded(&f.target) { // the store would refuse it too, unless the delete was lost
			e.Counters.FillsRefused.Add(1)
			revoked, fill, a.Origin = append(revoked, fill), nil, 0
		}
		switch {
		case fill == nil:
			stale := a.Stale || a.Err == nil && a.reads.degraded() // it is no better than the entry that is kept for errors
			unused = e.discard(f, a.describesRow() && !stale && !a.doubtful && !f.need.direct && !f.need.audit, unused)
			if _, own := dependenciesOf(a.tags); own != nil && !own.Valid() || untrackable(a.tags) {
				e.churn.record(f.Hash, now+max(int64(time.Second), now-run.began))
				readAgain = true
			}
			readAgain = readAgain || f.expires != 0
		case f.degraded():
			ttl = fill.TTL
			e.storeDegraded(f, fill)
		default:
			ttl, fills = fill.TTL, append(fills, fill)
			if e.copies != nil && g.refresh == nil { // callers get the value before it is stored; a refresh has none
				e.copies.HidePredecessor(f.Hash, fill.Entry)
			}
		}
		if fill != nil {
			a.until = e.loadedExpiry(f, a, fill, now)
		}
		if !a.Stale {
			if a.end = now + int64(e.localTTL(ttl, bus, f.degraded())); f.expires != 0 && a.describesRow() {
				a.end, a.expires = min(a.end, f.expires), f.expires
			}
		}
	}
	if readAgain { // the callers will need the leases immediately
		unused = e.store.Release(g.values, unused)
	}
	filling := fills
	for i, f := range flights {
		joinable := len(filling) > 0 && filling[0].Request == &f.Request // until it is stored
		if joinable {
			filling = filling[1:]
		}
		e.complete(f, answers[i], !joinable)
	}
	return fills, revoked, unused
}

// prepareFill returns the entry to store for a loaded answer, or nil. It updates the answer with the decoded value
// and its tags, or replaces it with a stale one if the load failed.
func (e *Engine) prepareFill(f *flight, a *Answer, run *loadRun) *store.Fill {
	// The codec or a hook may be the reason that the cache is not on.
	if a.unencoded = f.need.rollout == RolloutOff || f.why() == WhyDirect && e.Rollout() != RolloutOn; a.unencoded {
		return nil
	}
	if !a.describesRow() {
		if !run.abandoned {
			if stale, ok := e.serveStale(f, whyFailed(a.Err)); ok {
				*a = stale
			}
		}
		return nil
	}
	// Only a lease allows a fill (design rule 3). Without the store, the entry stays in this process.
	keep := !e.distrustRefresh(f, a) && !a.doubtful && !f.need.audit && (f.State == store.StateGranted || f.degraded())
	fill := &store.Fill{Request: &f.Request, TagNumber: run.tags.Number}
	if a.Err == ErrNotFound && run.Foreign == 0 { // a foreign key may be that of this row
		fill.TTL = e.negativeTTL(f.group.refresh != nil)
	}
	keep = e.prepareEntry(f.Key, fill, a, run.tags) && keep
	if !keep || f.expires != 0 && f.expires <= e.rt.Clock.Now() {
		return nil
	}
	row := a.Row
	if f.expires != 0 {
		fill.Expires, fill.Stale, row.Lagging = earlier(fill.Expires, f.expires), 0, true
	}
	if limit, limited := e.unverifiableUntil(a); limited {
		if fill.Expires = min(limit, cmp.Or(fill.Expires, limit)); fill.Expires <= e.rt.Clock.Now() {
			return nil
		}
	}
	if e.placeholders && f.State == store.StateGranted {
		e.tieToPlaceholder(f, fill, row)
	}
	if f.stale != nil {
		fill.Replaces = e.invalidVersion(&f.target, f.stale)
	}
	a.Origin = cmp.Or(f.need.origin, e.inheritedOrigin(f), f.Granted.NewOrigin())
	row.Negative, row.Loaded, row.Origin, row.Stamp = a.Err != nil, a.Loaded, a.Origin, f.Stamp
	fill.Entry, fill.Cost = row, e.cost(&f.target, row, fill.Payload)
	return fill
}

// unverifiableUntil returns when the first of the inner entries expires whose expiry no reader of an answer can verify.
func (e *Engine) unverifiableUntil(a *Answer) (until int64, limited bool) {
	switch r := a.reads; {
	case r == nil:
		return 0, false
	case !e.rt.Backend.Shared():
		return r.deps.until, len(r.deps.list) > 0
	default:
		return r.localOnlyUntil, r.readLocalOnly
	}
}

// prepareEntry encodes a loaded answer, and gives it a row with its tags, dependencies and digest. Callers that have
// joined need those even if nothing is stored. It reports whether the entry may be stored. For an absence, fill.TTL must
// be set if it may.
func (e *Engine) prepareEntry(key Key, fill *store.Fill, a *Answer, tags validity.TagStamp) (storable bool) {
	if storable = fill.TTL > 0; a.Err == nil {
		storable = e.encodeAnswer(fill, a) && e.admit(fill) && e.limitNilLifetime(fill)
	}
	if a.Err != nil {
		a.Row = e.values.NewRow(key, nil)
	}
	row := a.Row
	verdict := e.checkTags(row, tags)
	storable = storable && (verdict == validity.Valid || row.Tags != nil) // otherwise the hook has failed
	if a.reads != nil {
		a.reads.deps.attach(row)
		storable, fill.Dependencies = storable && a.reads.storable(), a.reads.deps.encoded
	}
	if a.tags = row.Tags; storable {
		row.Digest = e.digest(fill, a.Err != nil)
	}
	return storable && verdict == validity.Valid
}

// loadedExpiry returns Answer.until for a value that is about to be stored. An invalidation may yet refuse its fill,
// so its time counts from the start of the load.
func (e *Engine) loadedExpiry(f *flight, a *Answer, fill *store.Fill, now int64) int64 {
	life := lifetime{from: a.Loaded, ttl: fill.TTL}
	if f.degraded() {
		life = lifetime{from: now, ttl: min(fill.TTL, e.rt.DegradedTTL), degraded: true}
	}
	until := min(e.localExpiry(&f.target, life), cmp.Or(fill.Expires, math.MaxInt64))
	if a.reads != nil {
		until = min(until, a.reads.deps.until)
	}
	return until
}

// negativeTTL returns how long to store the absence of a row, or Off.
func (e *Engine) negativeTTL(refresh bool) time.Duration {
	switch p := &e.policy; {
	case p.NegativeTTL != Off:
		return p.jittered(p.NegativeTTL)
	case p.StaleTTL != Off || refresh:
		return MinTTL // it replaces a value that could be served stale
	}
	return Off
}

// inheritedOrigin returns the origin of the entry that a load replaces, if that was not invalidated. Index entries
// then stay valid across refreshes. The store cannot tell whether a tag or dependency was invalidated.
func (e *Engine) inheritedOrigin(f *flight) uint64 {
	if e.values.Tags != nil || e.policy.TrackDependencies {
		return 0
	}
	return f.Granted.Origin
}

// discard handles a result that is not stored, and appends the flight's lease to unused. If the result describes
// the row, older entries are removed, because they must not be served stale.
func (e *Engine) discard(f *flight, describesRow bool, unused []store.HeldLease) []store.HeldLease {
	if describesRow && e.Local != nil {
		e.Local.Drop(f.Hash, f.Stamp)
	}
	if f.State != store.StateGranted {
		return unused
	}
	held := f.Granted.Held()
	if held.Clear = describesRow; held.Clear {
		held.Cleared = func() {
			if !e.superseded(&f.target) { // a concurrent read may have fetched the old entry
				e.evict(f.Hash)
			}
		}
	}
	return append(unused, held)
}

// fill stores results in the store and then locally (design rule 1), and removes their flights. fills has the order
// of flights, and ctx must not end. It returns the results whose leases were revoked.
func (e *Engine) fill(ctx context.Context, flights []*flight, fills []*store.Fill) (revoked []*store.Fill) {
	if len(fills) == 0 {
		return nil
	}
	var unused []store.HeldLease // they would block their keys until they expire
	now := e.rt.Clock.Now()      // before the store starts the TTL
	e.store.Fill(ctx, fills, func(from, to int) {
		for _, fill := range fills[from:to] {
			for &flights[0].Request != fill.Request {
				flights = flights[1:]
			}
			switch f := flights[0]; fill.Err {
			case nil:
				// Once tooOld rejects this load, a caller may load a newer value, so the copy must have expired by then.
				e.storeCopy(&f.target, fill.Entry, fill.Cost, e.unverifiedSince(fill.Entry.Loaded, fillLifetime(fill, now)))
			case store.ErrLeaseLost: // the key was written or invalidated, so the value may be outdated
				revoked = append(revoked, fill)
			case store.ErrOlder:
				unused = append(unused, f.Granted.Held())
			default:
				e.storeDegraded(f, fill)
				unused = append(unused, f.Granted.Held())
			}
			e.flights.remove(flights[0])
		}
		now = e.rt.Clock.Now()
	})
	e.store.Abandon(ctx, unused)
	return revoked
}

func fillLifetime(fill *store.Fill, now int64) lifetime {
	life := lifetime{from: now, ttl: fill.TTL, staleEnd: fill.StaleEnd(now)}
	if fill.Expires != 0 {
		life.ttl = min(life.ttl, time.Duration(fill.Expires-now))
	}
	return life
}

// storeDegraded briefly keeps a value that the store does not have, which protects the source. It needs no lease,
// because any invalidation that this process learns of applies to it.
func (e *Engine) storeDegraded(f *flight, fill *store.Fill) {
	life := fillLifetime(fill, e.rt.Clock.Now())
	life.ttl, life.degraded = min(life.ttl, e.rt.DegradedTTL), true
	e.storeCopy(&f.target, fill.Entry, fill.Cost, life)
}
