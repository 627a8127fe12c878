package cache

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/cache/internal/validity"
)

// Untyped is a cache without type parameters, for operational tools such as package inspect. See
// [Client.Caches].
//
// Keys are given in the encoded form that ends their Redis key: a string as is, and a number in
// decimal. An invalid key yields an error that wraps ErrBadKey.
type Untyped interface {
	Name() string
	Policy() Policy
	Stats() Stats
	// Look reports the state of a key in each tier without changing it.
	Look(ctx context.Context, key string) KeyState
	// InvalidateText invalidates a key given in its encoded form.
	InvalidateText(ctx context.Context, key string) error
	InvalidateAll(ctx context.Context) error

	untyped()
}

// Caches returns the client's caches, sorted by name.
func (c *Client) Caches() []Untyped {
	var all []Untyped
	for _, cache := range c.members() {
		all = append(all, cache)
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
}

func (c *Cache[K, V]) untyped() {}

// Look reports the state of an encoded key (see [Untyped]) in each tier without changing it.
func (c *Cache[K, V]) Look(ctx context.Context, key string) KeyState {
	key, err := c.keys.FromText(key)
	if err != nil {
		return KeyState{Error: err}
	}
	physical, hash := c.keys.Prefix+key, c.keys.HashEncoded(key)
	out := KeyState{RedisKey: physical, DeletePending: c.pending.Has(physical), LoadingHere: c.flights.has(hash), Local: c.lookLocal(key, hash)}
	if err = c.usable(ctx); err != nil || c.client.Local() {
		out.Error = err
		return out
	}
	snapshot, ok := c.validity.Fetch(ctx)
	found, err := c.redis.Look(ctx, physical, snapshot.Epoch)
	if err != nil || !ok {
		out.Error = cmp.Or(err, errNoEpoch)
		return out
	}
	out.Redis = c.lookRedis(ctx, key, &found, snapshot)
	out.LoadingElsewhere, out.Writing = found.Loading, found.Writing
	return out
}

// errNoEpoch says why nothing in Redis can be used although it replies.
var errNoEpoch = errors.New("entries cannot be validated, usually because Redis is full or read-only")

// lookRedis describes an entry in Redis, applying the same checks as a read.
func (c *Cache[K, V]) lookRedis(ctx context.Context, encoded string, found *store.Found, snapshot validity.Snapshot) EntryState {
	unusable := func(what string) EntryState { return EntryState{What: what, Bytes: found.Bytes} }
	key, decoded := c.keys.Decode(encoded)
	switch {
	case !found.Usable:
		return unusable(found.What)
	case c.pending.Has(c.keys.Prefix + encoded):
		return unusable("an entry whose invalidation is unconfirmed")
	case c.hooks.Tags != nil && !decoded:
		return unusable("an entry whose tags cannot be checked, because the key cannot be parsed from text")
	}
	read := &attempt[K, V]{flight: &flight[K, V]{key: key, Snapshot: snapshot}, reading: store.Lookup{State: store.StateFound, Frame: found.Frame}}
	c.resolveTags(ctx, read)
	a, verdict, err := c.verify(key, &read.reading.Frame, &snapshot)
	switch {
	case err != nil:
		return unusable("an entry that cannot be decoded")
	case verdict == validity.Invalid:
		return unusable("an entry invalidated by InvalidateTags")
	case verdict == validity.Unknown:
		return unusable("an entry whose tags cannot be checked, because the tag set is unavailable")
	}
	out := EntryState{
		What: found.What, Usable: true, NotFound: a.err != nil, Version: found.Frame.Version, Tags: countTags(a.tags), Bytes: found.Bytes,
		Timed: found.Timed, Age: found.Age, FreshFor: found.FreshFor, StaleFor: found.StaleFor,
	}
	if !out.NotFound {
		out.Value = a.value
	}
	return out
}

func countTags(tags local.Tags) int {
	if tags == nil {
		return 0
	}
	return tags.Len()
}

func (c *Cache[K, V]) lookLocal(key string, hash uint64) EntryState {
	if c.local == nil {
		return EntryState{}
	}
	e, void := c.local.Look(hash)
	if e == nil {
		return EntryState{}
	}
	if encoded, _, err := c.keys.Physical(e.Key); err != nil || encoded != c.keys.Prefix+key {
		return EntryState{} // of another key with the same hash
	}
	now := c.client.clock.Now()
	if void {
		return EntryState{What: "an entry that was invalidated"}
	}
	out := EntryState{
		What: "an entry", Usable: true, NotFound: e.Negative, Timed: true, Age: time.Duration(now - e.Loaded),
		FreshFor: time.Duration(e.Expires - now), StaleFor: time.Duration(e.End() - now),
	}
	out.Tags = countTags(e.Tags)
	if e.StaleReason > 0 {
		out.What = fmt.Sprintf("a stale entry (%s)", staleReasons[e.StaleReason])
	}
	if !e.Negative {
		out.Value, out.Version = e.Value, c.version(e.Value)
	}
	return out
}

// InvalidateText invalidates a key given in its encoded form; see [Untyped].
func (c *Cache[K, V]) InvalidateText(ctx context.Context, key string) error {
	encoded, err := c.keys.FromText(key)
	if err == nil && c.closed.Load() {
		err = ErrClosed
	}
	if err != nil {
		return opError("invalidate", c.name, key, err)
	}
	var untyped K // a drop needs the key for its errors alone
	if err := c.invalidate(ctx, []target[K]{{key: untyped, hash: c.keys.HashEncoded(encoded), physical: c.keys.Prefix + encoded}})[untyped]; err != nil {
		return opError("invalidate", c.name, key, err)
	}
	return nil
}
