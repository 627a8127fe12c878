package reading

import (
	"cmp"
	"math"
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/entry"
	"github.com/go-nearside/nearside/cache/internal/engine/loading"
	"github.com/go-nearside/nearside/cache/internal/engine/tiers"
	"github.com/go-nearside/nearside/cache/internal/engine/tracking"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/servertime"
)

// filler turns the results of a load into answers for its callers and into entries for both tiers.
type filler struct {
	*base.Cache
	tiers   *tiers.Tiers
	entries *entry.Converter
	runner  *loading.Runner

	flights *flightTable
	stale   *staleValues
	churn   *churnTable
	reloads *ReloadWatch

	emptyRefreshes emptyRefreshes
}

// loadResults is what remains to be done for a load whose callers have their answers.
type loadResults struct {
	fills   []*store.Fill     // to store, in the order of their flights
	revoked []*store.Fill     // their keys were invalidated during the load, so they go only to the waiters
	unused  []store.HeldLease // to release
}

// answering is the state of filler.answer.
type answering struct {
	loadResults
	run       *loadRun
	now       servertime.Client
	bus       store.BusState
	readAgain bool // some callers will reject their answer, and need the lease immediately
}

// answer completes the flights of a load. The caller closes filled once it has stored the results.
func (fl *filler) answer(g *group, flights []*flight, run *loadRun, filled <-chan struct{}) loadResults {
	s := answering{run: run, now: fl.Now(), bus: fl.BusState()}
	answers := make([]Answer, len(flights))
	for i, f := range flights {
		a := &answers[i]
		result := fl.runner.Settle(&run.Loaded, i)
		*a = loadedAnswer(result, f.why(), run.began)
		a.tagSequence = run.tags.Sequence
		a.ticket = run.ticket
		a.filled = filled
		a.lookups = run.Verdict.Absent
		if run.Verdict.Private {
			a.Why = base.WhyPrivate
		}
		a.suspect = g.Outer.LacksContext() && fl.foundNothing(a)

		fill := fl.prepareFill(f, a, run, result)
		a.Exclusive = fl.isExclusive(f, a)
		fill = fl.route(&s, f, a, fill)
		fl.limitAnswer(&s, f, a, fill)
	}
	if s.readAgain {
		s.unused = fl.tiers.Store.Release(g.Values, s.unused)
	}

	filling := s.fills
	for i, f := range flights {
		if len(filling) > 0 && filling[0].Request == &f.Request {
			filling = filling[1:]
			fl.flights.completeJoinable(f, answers[i]) // until it is stored
		} else {
			fl.flights.complete(f, answers[i])
		}
	}
	return s.loadResults
}

// isExclusive reports whether the value that the callers of a load get cannot be copied.
func (fl *filler) isExclusive(f *flight, a *Answer) bool {
	if a.Err != nil || a.Stale || a.Why == base.WhyPrivate {
		return false
	}
	returned := a.Row
	if f.need.purpose.is(Trial, Shadow) {
		returned = a.Source
	}
	return !fl.entries.CanShare(returned)
}

// route decides where the result of prepareFill goes. It returns the fill if either tier gets it, and otherwise nil.
func (fl *filler) route(s *answering, f *flight, a *Answer, fill *store.Fill) *store.Fill {
	switch {
	case fill == nil:
		fl.discard(s, f, a)
		return nil
	case f.degraded():
		fl.storeDegraded(f, fill)
		return fill
	case fl.tiers.Superseded(&f.Item): // the store would refuse it too, unless the delete was lost
		fl.Counters.FillsRefused.Add(1)
		s.revoked = append(s.revoked, fill)
		a.Origin = 0
		fl.discard(s, f, a)
		return nil
	}

	s.fills = append(s.fills, fill)
	if fl.Kind.KeepsCopies && !f.isRefresh() { // callers get the value before it is stored; a refresh has none
		fl.tiers.Local.HidePredecessor(f.Hash, fill.Entry)
	}
	return fill
}

// discard handles a result that is not stored. If it shows the older entries to be outdated, those are removed,
// because they must not be served stale.
func (fl *filler) discard(s *answering, f *flight, a *Answer) {
	outdates := f.need.purpose.storesLoads() && a.outdatesEntries()
	if outdates && fl.Kind.HasLocal {
		fl.tiers.Local.Drop(f.Hash, f.Stamp)
	}
	if f.holdsLease() {
		s.unused = append(s.unused, fl.unusedLease(f, outdates))
	}

	own := tracking.OwnTags(a.Tags)
	tagInvalidated := own != nil && !own.Valid()
	if tagInvalidated || tracking.Untrackable(a.Tags) {
		fl.churn.record(f.Hash, s.now.Add(max(time.Second, s.now.Sub(s.run.began))))
		s.readAgain = true
	}
	if f.lagLimit != 0 {
		s.readAgain = true
	}
}

// outdatesEntries reports whether a loaded answer is better than the entry that is kept for errors.
func (a *Answer) outdatesEntries() bool {
	builtFromStale := a.Err == nil && a.Reads.Degraded()
	return a.DescribesRow() && !a.Stale && !builtFromStale && !a.suspect && a.Why != base.WhyPrivate
}

// unusedLease returns the lease of a flight for its release. With clear, that also removes the value under it.
func (fl *filler) unusedLease(f *flight, clear bool) store.HeldLease {
	held := f.Granted.Held()
	if !clear {
		return held
	}
	held.Clear = true
	held.Cleared = func() {
		if !fl.tiers.Superseded(&f.Item) { // a concurrent read may have fetched the old entry
			fl.tiers.Evict(f.Hash)
		}
	}
	return held
}

// limitAnswer sets for how long later callers and dependent entries may use an answer. fill is the result of route.
func (fl *filler) limitAnswer(s *answering, f *flight, a *Answer, fill *store.Fill) {
	ttl := fl.Policy.TTL
	if fill != nil {
		ttl = fill.TTL
		a.localExpiry = fl.localExpiry(f, a, fill, s.now)
	}
	if a.Stale { // it has its own limits
		return
	}

	a.shareUntil = s.now.Add(fl.tiers.LocalTTL(ttl, s.bus, f.degraded()))
	if f.lagLimit != 0 && a.DescribesRow() {
		a.shareUntil = min(a.shareUntil, f.lagLimit)
		a.LagLimit = f.lagLimit
	}
}

// localExpiry returns when the local copy of a value that is about to be stored will expire. An invalidation may yet
// refuse its fill, so its time counts from the start of the load.
func (fl *filler) localExpiry(f *flight, a *Answer, fill *store.Fill, now servertime.Client) servertime.Client {
	life := tiers.Lifetime{From: a.Loaded, TTL: fill.TTL}
	if f.degraded() {
		life = tiers.Lifetime{From: now, TTL: min(fill.TTL, fl.Client.DegradedTTL), Degraded: true}
	}
	expiry := min(fl.tiers.LocalExpiry(&f.Item, life), cmp.Or(fill.Expires, math.MaxInt64))
	if a.Reads != nil {
		expiry = min(expiry, a.Reads.List().Until())
	}
	return expiry
}
