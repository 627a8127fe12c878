package cache

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine"
)

// Untyped is a cache without type parameters, for operational tools such as package inspect. See
// [Client.Caches].
//
// Keys are given in the encoded form that ends their Redis key: a string as is, and a number in
// decimal. With Policy.HashKeys, that is a digest, and the text of the key itself is accepted too; Look
// needs the latter to check tags. An invalid key yields an error that wraps ErrBadKey.
type Untyped interface {
	Name() string
	Policy() Policy
	Stats() Stats
	Mode() Mode
	SetMode(mode Mode) error
	Mismatches() []Mismatch
	// Look reports the state of a key in each tier without changing it.
	Look(ctx context.Context, key string) KeyState
	// InvalidateText invalidates a key given in its encoded form.
	InvalidateText(ctx context.Context, key string) error
	InvalidateAll(ctx context.Context) error

	untyped()
}

func (c *clientState) Caches() []Untyped {
	var all []Untyped
	for _, cache := range c.listed() {
		all = append(all, cache.typed)
	}
	return all
}

// KeyState is the state of a key in both tiers.
type KeyState struct {
	RedisKey string // the full Redis key

	Local EntryState // in this process
	Redis EntryState
	Error error // set if Redis could not be read

	LoadingHere      bool // this process is loading the key or waiting for its load
	LoadingElsewhere bool // a process holds the load lease, possibly this one
	Writing          bool // an Update is in progress in some process
	DeletePending    bool // this process bypasses Redis for the key until a delete is confirmed
}

// EntryState is the state of a key in one tier.
type EntryState struct {
	What     string // a description such as "an entry"; empty if the key is absent
	Usable   bool   // the entry may be served while fresh; the remaining fields are set only then
	NotFound bool   // the entry is negative
	Value    any    // of the cache's type; nil if it cannot be decoded
	Version  uint64 // see Hooks.Version; 0: none
	Tags     int    // number of tags
	Bytes    int    // size in Redis, including the header; 0 for the local tier

	Timed    bool          // Age, FreshFor and StaleFor are set
	Age      time.Duration // since its load began
	FreshFor time.Duration // negative once it has expired
	StaleFor time.Duration // remaining stale-if-error time; negative once it has passed

	dependencies *[]Dependency // a pointer keeps the type comparable
}

// Dependencies returns the entries that the entry was built from, directly or indirectly, sorted by cache and
// key; see [Policy].TrackDependencies. They are also known if one of them has made the entry unusable.
func (s EntryState) Dependencies() []Dependency {
	if s.dependencies == nil {
		return nil
	}
	return *s.dependencies
}

// Dependency is an entry that another one was built from.
type Dependency struct {
	Cache, Key string // Key is in its encoded form
	Current    bool   // it is known to be what the loader read; false if this process has not opened its cache
}

func entryState(s engine.EntryState) EntryState {
	out := EntryState{
		What: s.What, Usable: s.Usable, NotFound: s.NotFound, Value: s.Value, Version: s.Version, Tags: s.Tags, Bytes: s.Bytes,
		Timed: s.Timed, Age: s.Age, FreshFor: s.FreshFor, StaleFor: s.StaleFor,
	}
	if len(s.Dependencies) > 0 {
		list := make([]Dependency, len(s.Dependencies))
		for i, d := range s.Dependencies {
			list[i] = Dependency(d)
		}
		slices.SortStableFunc(list, func(a, b Dependency) int { return cmp.Or(cmp.Compare(a.Cache, b.Cache), cmp.Compare(a.Key, b.Key)) })
		out.dependencies = &list
	}
	return out
}

func (c *core) look(ctx context.Context, text string) KeyState {
	encoded, err := c.parseKey(text)
	if err != nil {
		return KeyState{Error: err}
	}
	s := c.Inspector.Inspect(ctx, encoded, text)
	physical := c.Keys.Prefix + encoded
	return KeyState{
		RedisKey: physical, Local: entryState(s.Local), Redis: entryState(s.Store), Error: s.Err,
		LoadingHere: s.InFlight, LoadingElsewhere: s.Loading, Writing: s.Writing, DeletePending: c.Tiers.Pending.Has(physical),
	}
}
