// Package tiers keeps the two tiers of a cache in agreement. It decides when the store may be read (item.go), how
// long a local copy lives (copies.go), how an invalidation reaches both tiers (invalidate.go), and which live objects it
// keeps (originals.go).
package tiers

import (
	"sync/atomic"
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/cache/internal/pending"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/cache/internal/validity"
)

// Tiers holds the entries of one cache, and what is known about their invalidations.
type Tiers struct {
	*base.Cache
	Store    store.Store
	Local    *local.Tier // nil unless Kind.HasLocal
	Validity *validity.Scope
	Pending  *pending.Queue

	maxAge atomic.Int64 // see store.Settings
	hints  *MissHints
	find   func(name string) *Tiers
	writes originalWrites
}

// New creates the tiers of a cache. The caches of a client share their hints. find returns the tiers of the client's open
// cache with a name, or nil.
func New(c *base.Cache, hints *MissHints, find func(name string) *Tiers) *Tiers {
	t := &Tiers{Cache: c, hints: hints, find: find}
	t.writes.byHash = make(map[uint64]keyWrites)
	t.Validity = newValidity(c)
	if c.Kind.HasLocal {
		t.Local = newLocal(c, t.Validity)
	}
	t.Store = newStore(c, t.Validity, t.Local, &t.maxAge)
	t.Validity.Epochs.Store = t.Store
	t.Validity.Epochs.Passive = c.Kind.Authoritative
	t.Pending = newPending(t)
	return t
}

// successor returns the tiers of the cache that has the name and the Redis entries of this closed one, or nil. Changes that
// finish after Close must evict its copies, because a process does not receive its own messages.
func (t *Tiers) successor() *Tiers {
	if !t.Stopped() || !t.Kind.Shared {
		return nil
	}
	next := t.find(t.Name)
	if next == t { // a cache keeps its name until Close returns
		return nil
	}
	return next
}

// LimitAge makes the entries of each tier count as expired from a time after their load. 0 removes that limit.
func (t *Tiers) LimitAge(local, stored time.Duration) {
	if t.Kind.HasLocal {
		t.Local.LimitAge(local)
	}
	t.maxAge.Store(int64(stored))
}

func newValidity(c *base.Cache) *validity.Scope {
	var tags *validity.Tags
	if c.Kind.Tagged {
		tags = c.Client.Tags
		tags.Use()
	}
	trustEpochFor := max(0, c.Policy.LocalTTL) / 10
	return validity.NewScope(c.Client.Backend, c.Client.Clock, c.Client.Generations, tags, trustEpochFor)
}

func newLocal(c *base.Cache, scope *validity.Scope) *local.Tier {
	entries := c.Policy.LocalEntries
	if c.Values.Cost == nil { // tables for more entries than can fit would waste memory
		entries = min(entries, max(1, c.Policy.LocalBytes/local.MinEntryBytes))
	}
	rows := local.Rows{KeyOf: c.Keys.Of, SameKey: c.Keys.Equal, Version: c.VersionOf}

	tier := local.New(entries, c.Policy.LocalBytes, c.Client.Clock, scope.Stamps, rows)
	tier.Share(c.Policy.Budget)
	return tier
}

func newStore(c *base.Cache, scope *validity.Scope, tier *local.Tier, maxAge *atomic.Int64) store.Store {
	p := &c.Policy
	s := c.Client.Backend.NewStore(store.Settings{
		Name:          c.Name,
		Layout:        c.Keys.Layout,
		Epochs:        &scope.Epochs,
		Counters:      &c.Counters.Counters,
		MaxAge:        maxAge,
		Local:         tier,
		Hash:          c.Keys.Hash,
		ShapeName:     c.Values.ShapeName,
		ShapeAlias:    c.Values.ShapeAlias,
		Structure:     c.Values.Structure,
		Schema:        p.Schema,
		Tagged:        c.Kind.Tagged,
		OnlyCopies:    c.Kind.OnlyCopies,
		Authoritative: c.Kind.Authoritative,
		Grants:        c.Kind.Grants,
		Denies:        c.Kind.Denies,
		Durability:    store.Durability{Replicas: p.WaitReplicas, Fsync: p.WaitAOF},
		Waits:         c.Kind.AwaitsLeases,
		LeaseTTL:      p.LeaseTTL,
		RefreshAfter:  p.RefreshAfter,
		ReplicaLag:    p.ReplicaLag,
		CompressAbove: p.CompressAbove,
	})
	if !c.Kind.Shared {
		return s
	}

	life := max(p.TTL, p.NegativeTTL) + p.LoadTimeout
	return store.WithPlaceholders(s, c.Kind.Placeholders, life, func() uint64 { return scope.TagStamp().Number })
}

// longestLife returns how long the store may have an entry whose load begins now.
func longestLife(c *base.Cache) time.Duration {
	p := &c.Policy
	return max(p.TTL, p.NegativeTTL) + max(0, p.StaleTTL) + p.LoadTimeout + c.Client.WriteBudget
}

func newPending(t *Tiers) *pending.Queue {
	queue := pending.New(t.Client.Delivery, delivery{t}, t.Name, longestLife(t.Cache))
	queue.OnlyCopy = t.Kind.OnlyCopies
	queue.Peers = t.Store
	queue.OfCache = true
	queue.Authoritative = t.Kind.Authoritative
	return queue
}
