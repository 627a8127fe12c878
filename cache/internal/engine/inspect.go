package engine

import (
	"context"
	"fmt"
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/entry"
	"github.com/go-nearside/nearside/cache/internal/engine/reading"
	"github.com/go-nearside/nearside/cache/internal/engine/tiers"
	"github.com/go-nearside/nearside/cache/internal/engine/tracking"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/cache/internal/validity"
	"github.com/go-nearside/nearside/internal/cacheerr"
)

// Inspector implements Cache.Look.
type Inspector struct {
	*base.Cache
	tiers    *tiers.Tiers
	entries  *entry.Converter
	verifier *tracking.Verifier
	reader   *reading.Reader
}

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

	Dependencies []tracking.Status
}

// Inspect describes a key in both tiers without changing it. text is what the encoding was derived from; unlike a
// digest, it may yield the key for Hooks.Tags.
func (in *Inspector) Inspect(ctx context.Context, encoded, text string) (state KeyState) {
	item := new(tiers.Item)
	item.Physical = in.Keys.Prefix + encoded
	item.Hash = in.Keys.Hash(encoded)
	state.Local = in.inspectLocal(item)
	state.InFlight = in.reader.IsReading(item.Hash)

	found, err := in.readStore(ctx, item)
	if err != nil {
		state.Err = err
		return state
	}
	state.Store = in.inspectStored(ctx, item, text, &found)
	state.Loading = found.Loading
	state.Writing = found.Writing
	return state
}

func (in *Inspector) readStore(ctx context.Context, item *tiers.Item) (found store.Description, err error) {
	if err := in.Usable(ctx); err != nil {
		return found, err
	}
	item.Snapshot, item.Epoch = in.tiers.Validity.Fetch(ctx, false)
	found, err = in.tiers.Store.Inspect(ctx, &item.Request)
	if err == nil && item.Epoch == 0 {
		err = cacheerr.ErrNoEpoch
	}
	return found, err
}

// inspectStored applies the same checks as a read.
func (in *Inspector) inspectStored(ctx context.Context, item *tiers.Item, text string, found *store.Description) EntryState {
	var dependencies []tracking.Status
	unusable := func(what string) EntryState {
		return EntryState{What: what, Bytes: found.Bytes, Dependencies: dependencies}
	}

	key, parsed := in.Keys.Decode(text)
	item.Key = key
	switch {
	case item.State != store.StateFound:
		return unusable(found.What)
	case in.Kind.Placeholders, item.IsPlaceholder():
		return unusable("a placeholder; each process keeps its own value")
	case in.tiers.Pending.Has(item.Physical):
		return unusable("an entry whose invalidation is unconfirmed")
	case in.Kind.Tagged && !parsed:
		return unusable("an entry whose tags cannot be checked, because the key cannot be parsed from text")
	}

	in.entries.ResolveTags(ctx, item)
	options := tracking.Options{
		Consistent: true,
		Stale:      found.Timed && found.FreshFor <= 0,
		Each:       func(s tracking.Status) { dependencies = append(dependencies, s) },
	}
	inner := in.verifier.Verify(ctx, options, &item.Lookup)[0]
	decoded, err := in.entries.Decode(item, &item.Lookup, inner)
	switch {
	case inner.Verdict == validity.Invalid && item.Dependencies() == "":
		return unusable("an entry whose dependencies were not tracked")
	case inner.Verdict == validity.Invalid:
		return unusable("an entry with a dependency that has changed or is gone")
	case inner.Verdict == validity.Unknown:
		return unusable("an entry whose dependencies cannot be checked")
	case err != nil:
		return unusable("an entry that cannot be decoded")
	case decoded.Verdict == validity.Invalid:
		return unusable("an entry invalidated by InvalidateTags")
	case decoded.Verdict == validity.Unknown:
		return unusable("an entry whose tags cannot be checked, because the tag set is unavailable")
	}

	state := in.describe(decoded.Row)
	state.Dependencies = dependencies
	state.Version = item.Version()
	state.Bytes = found.Bytes
	state.Timed = found.Timed
	state.Age = found.Age
	state.FreshFor = found.FreshFor
	state.StaleFor = found.StaleFor
	return state
}

func (in *Inspector) inspectLocal(item *tiers.Item) EntryState {
	if !in.Kind.HasLocal {
		return EntryState{}
	}
	row, invalidated := in.tiers.Local.Look(item.Hash)
	if row == nil {
		return EntryState{}
	}
	address, err := in.Keys.Locate(in.Keys.Of(row))
	if err != nil || address.Physical != item.Physical {
		return EntryState{} // it belongs to another key with the same hash
	}
	dependencies := tracking.ListOf(row.Tags).Statuses()
	if invalidated {
		return EntryState{What: "an entry that was invalidated", Dependencies: dependencies}
	}

	now := in.Now()
	state := in.describe(row)
	state.Dependencies = dependencies
	state.Timed = true
	state.Age = now.Sub(row.Loaded)
	state.FreshFor = row.Expires.Sub(now)
	state.StaleFor = row.End().Sub(now)
	if row.StaleReason > 0 {
		state.What = fmt.Sprintf("a stale entry (%s)", base.StaleReasons[row.StaleReason])
	}
	if !row.Negative {
		state.Version = in.VersionOf(row)
	}
	return state
}

func (in *Inspector) describe(row *base.Row) EntryState {
	state := EntryState{What: "an entry", Usable: true, NotFound: row.Negative}
	if row.Tags != nil {
		state.Tags = row.Tags.Len()
	}
	if !row.Negative {
		state.Value = in.Values.Of(row).Interface()
	}
	return state
}
