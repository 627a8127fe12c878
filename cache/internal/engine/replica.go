package engine

import (
	"cmp"
	"context"
	"slices"

	"github.com/go-nearside/nearside/cache/internal/mode"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/servertime"
)

// RecentlyInvalidated implements cache.RecentlyInvalidated.
func RecentlyInvalidated(ctx context.Context) bool {
	scope := enclosingLoad(ctx)
	if bypassed := mode.Of(ctx).Bypasses(); bypassed || scope == nil {
		return bypassed
	}
	scope.askedRecent.Store(true)
	return scope.recent
}

// expireBy limits the life of the loaded entry to a marker's, and reports whether there is one. The entry expires a
// tick early, so that it is gone before the marker of a cache built from it.
func (f *flight) expireBy(until int64) bool {
	if until != 0 {
		f.expires = max(f.expires, 1, until-int64(servertime.Tick))
	}
	return until != 0
}

// expireBy passes the lag limit of an inner entry to the load that has read it. s may be nil.
func (s *loadScope) expireBy(until int64) {
	for ; s != nil; s = s.outer {
		for old := s.expires.Load(); (old == 0 || until < old) && !s.expires.CompareAndSwap(old, until); {
			old = s.expires.Load()
		}
		if s.group != nil || s.reads != nil && s.outer.group != nil { // an unshared load is part of the one around it
			return
		}
	}
}

// capByInnerEntries keeps the results of a load from outliving a lagging row that they were built from.
func capByInnerEntries(flights []*flight, scope *loadScope, run *loadRun) {
	for i, f := range flights {
		until := scope.expires.Load()
		if reads := run.at(i).reads; reads != nil {
			until = reads.expires
		}
		if until != 0 {
			f.expires = min(until, cmp.Or(f.expires, until))
		}
	}
}

// loadWithLagLimit is loadInCaller for a key whose result becomes part of another entry, which needs its lag limit.
func (e *Engine) loadWithLagLimit(ctx context.Context, loader Loader, op *Op) {
	if e.policy.ReplicaLag <= 0 || mode.Of(ctx).Bypasses() {
		e.loadInCaller(ctx, loader, op)
		return
	}
	f, run := &flight{group: new(loadGroup)}, loadRun{began: e.rt.Clock.Now()}
	e.begin(f, op.Key, op.Physical, op.Hash)
	f.State = store.StateMiss
	e.capByMarkers(ctx, []*flight{f})
	e.loadInCaller(ctx, loader, op)
	a := op.Result
	run.Results = []Result{{Row: a.Row, Err: a.Err}}
	if e.capByTags(ctx, []*flight{f}, &run); f.expires != 0 {
		a.expires = min(f.expires, cmp.Or(a.expires, f.expires))
	}
}

// lagExpiry returns the expiry of an encoded entry if a marker may have limited it, and otherwise 0. Frames do not
// record that, but only such an entry or one with a short TTL has so brief a life.
func (e *Engine) lagExpiry(loaded, expires int64) int64 {
	if lag := int64(e.policy.ReplicaLag); lag > 0 && expires-loaded <= lag+int64(e.policy.LoadTimeout) && expires-e.rt.Clock.Now() <= lag {
		return max(1, expires)
	}
	return 0
}

// capByMarkers limits the entries of recently invalidated keys, and reports whether there are any.
func (e *Engine) capByMarkers(ctx context.Context, flights []*flight) (recent bool) {
	if e.policy.ReplicaLag <= 0 {
		return false
	}
	var asked []*flight
	var keys []string
	for _, f := range flights {
		if f.degraded() || f.deletePending || e.values.Tags != nil && e.rt.Tags.Pending.Any() {
			recent = f.expireBy(e.rt.Clock.Now() + int64(e.policy.ReplicaLag))
		} else {
			asked, keys = append(asked, f), append(keys, f.Physical)
		}
	}
	if len(asked) > 0 {
		for i, until := range e.store.MarkedUntil(ctx, keys) {
			recent = asked[i].expireBy(until) || recent
		}
	}
	return recent
}

// capByTags is capByMarkers for the tags of loaded values.
func (e *Engine) capByTags(ctx context.Context, flights []*flight, run *loadRun) (recent bool) {
	if e.policy.ReplicaLag <= 0 || e.values.Tags == nil {
		return false
	}
	var asked []*flight
	var tags [][]uint64
	for i, f := range flights {
		if r := run.at(i); !f.degraded() && (r.Err == nil || absent(r.Err) || possiblyAbsent(r.Err)) {
			hashes, _ := e.tagsOf(e.values.NewRow(f.Key, r.Row))
			asked, tags = append(asked, f), append(tags, hashes)
		}
	}
	if len(asked) == 0 {
		return false
	}
	distinct := slices.Compact(slices.Sorted(slices.Values(slices.Concat(tags...))))
	byTag, all := e.rt.Tags.Set.MarkedUntil(ctx, e.Validity.TagStamp().Number, distinct, e.policy.ReplicaLag, run.began)
	for i, f := range asked {
		until := all
		for _, hash := range tags[i] {
			until = max(until, byTag[hash])
		}
		recent = f.expireBy(until) || recent
	}
	return recent
}
