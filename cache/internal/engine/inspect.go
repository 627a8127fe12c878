package engine

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/cache/internal/validity"
	"github.com/go-nearside/nearside/internal/cacheerr"
)

// KeyState is a cache.KeyState.
type KeyState struct {
	Local, Store               EntryState
	Err                        error
	InFlight, Loading, Writing bool
}

// EntryState has the fields of cache.EntryState.
type EntryState struct {
	What     string
	Usable   bool
	NotFound bool
	Value    any
	Version  uint64
	Tags     int
	Bytes    int

	Timed                   bool
	Age, FreshFor, StaleFor time.Duration

	Dependencies []Dependency
}

// Dependency is convertible to cache.Dependency.
type Dependency struct {
	Cache, Key string
	Current    bool
}

// Inspect describes a key in both tiers without changing it. text is what the encoding was derived from; unlike a
// digest, it may yield the key for Hooks.Tags.
func (e *Engine) Inspect(ctx context.Context, encoded, text string) (out KeyState) {
	var t target
	t.Physical, t.Hash = e.keys.Prefix+encoded, e.keys.Hash(encoded)
	out.Local = e.inspectLocal(&t)
	out.InFlight = e.flights.count(t.Hash, func(f *flight) bool { return f.Hash == t.Hash && !f.completed.Load() }) > 0
	if out.Err = e.usable(ctx); out.Err != nil {
		return out
	}
	t.Snapshot, t.Epoch = e.Validity.Fetch(ctx, false)
	found, err := e.store.Inspect(ctx, &t.Request)
	if err != nil || t.Epoch == 0 {
		out.Err = cmp.Or(err, cacheerr.ErrNoEpoch)
		return out
	}
	out.Store, out.Loading, out.Writing = e.inspectStored(ctx, &t, text, &found), found.Loading, found.Writing
	return out
}

// inspectStored applies the same checks as a read.
func (e *Engine) inspectStored(ctx context.Context, t *target, text string, found *store.Description) EntryState {
	var listed []Dependency
	unusable := func(what string) EntryState { return EntryState{What: what, Bytes: found.Bytes, Dependencies: listed} }
	var decoded bool
	switch t.Key, decoded = e.keys.Decode(text); {
	case t.State != store.StateFound:
		return unusable(found.What)
	case e.placeholders:
		return unusable("a placeholder; each process keeps its own value")
	case e.Pending.Has(t.Physical):
		return unusable("an entry whose invalidation is unconfirmed")
	case e.values.Tags != nil && !decoded:
		return unusable("an entry whose tags cannot be checked, because the key cannot be parsed from text")
	}
	e.resolveTags(ctx, t)
	inner := e.verifyDependencies(ctx, verifyOptions{consistent: true, stale: found.Timed && found.FreshFor <= 0, each: func(d *dependency, verdict validity.Verdict) {
		listed = append(listed, Dependency{d.Cache, d.Key, verdict == validity.Valid})
	}}, &t.Lookup)[0]
	a, _, verdict, err := e.verify(t, &t.Lookup, inner)
	switch {
	case inner.verdict == validity.Invalid && t.Dependencies() == "":
		return unusable("an entry whose dependencies were not tracked")
	case inner.verdict == validity.Invalid:
		return unusable("an entry with a dependency that has changed or is gone")
	case inner.verdict == validity.Unknown:
		return unusable("an entry whose dependencies cannot be checked")
	case err != nil:
		return unusable("an entry that cannot be decoded")
	case verdict == validity.Invalid:
		return unusable("an entry invalidated by InvalidateTags")
	case verdict == validity.Unknown:
		return unusable("an entry whose tags cannot be checked, because the tag set is unavailable")
	}
	out := e.describe(a.Row)
	out.Dependencies = listed
	out.Version, out.Bytes, out.Timed, out.Age, out.FreshFor, out.StaleFor = t.Version(), found.Bytes, found.Timed, found.Age, found.FreshFor, found.StaleFor
	return out
}

func (e *Engine) inspectLocal(t *target) EntryState {
	if e.Local == nil {
		return EntryState{}
	}
	row, invalidated := e.Local.Look(t.Hash)
	if row == nil {
		return EntryState{}
	}
	if physical, _, err := e.keys.Encode(e.keys.Of(row)); err != nil || physical != t.Physical {
		return EntryState{} // it belongs to another key with the same hash
	}
	var listed []Dependency
	if deps, _ := dependenciesOf(row.Tags); deps != nil {
		for i := range deps.list {
			d := &deps.list[i]
			listed = append(listed, Dependency{d.Cache, d.Key, d.unchanged(deps.until)})
		}
	}
	if invalidated {
		return EntryState{What: "an entry that was invalidated", Dependencies: listed}
	}
	out, now := e.describe(row), e.rt.Clock.Now()
	out.Dependencies = listed
	out.Timed, out.Age, out.FreshFor, out.StaleFor = true, time.Duration(now-row.Loaded), time.Duration(row.Expires-now), time.Duration(row.End()-now)
	if row.StaleReason > 0 {
		out.What = fmt.Sprintf("a stale entry (%s)", StaleReasons[row.StaleReason])
	}
	if !row.Negative {
		out.Version = e.version(row)
	}
	return out
}

func (e *Engine) describe(row *Row) EntryState {
	out := EntryState{What: "an entry", Usable: true, NotFound: row.Negative}
	if row.Tags != nil {
		out.Tags = row.Tags.Len()
	}
	if !row.Negative {
		out.Value = e.values.Of(row).Interface()
	}
	return out
}
