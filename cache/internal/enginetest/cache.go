package enginetest

import (
	"encoding/json"
	"testing"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/entry"
	"github.com/go-nearside/nearside/cache/internal/engine/loading"
	"github.com/go-nearside/nearside/cache/internal/engine/tiers"
	"github.com/go-nearside/nearside/cache/internal/engine/tracking"
	"github.com/go-nearside/nearside/cache/internal/store"
)

// Cache has the lower parts of an engine. Its methods prepare and examine the tiers without the higher ones.
type Cache struct {
	*tiers.Tiers
	Process     *Process
	Loader      loading.Loader // nil for a cache without one
	Invalidator *tiers.Invalidator
	Verifier    *tracking.Verifier
	Entries     *entry.Converter
	Runner      *loading.Runner

	t *testing.T
}

// Cache returns a new cache of the process.
func (p *Process) Cache(name string, options ...Option) *Cache {
	s := p.world.Setup(name, options...)
	return p.Adopt(tiers.New(base.NewCache(p.Client, s.Config), &p.hints, p.FindTiers), s.Loader)
}

// Adopt returns a Cache for existing tiers. It reads their epoch, so that later commands are those of a warm process.
func (p *Process) Adopt(t *tiers.Tiers, loader loading.Loader) *Cache {
	p.caches.Store(t.Name, t)
	t.Validity.Fetch(p.world.t.Context(), false)
	return &Cache{
		Tiers:       t,
		Process:     p,
		Loader:      loader,
		Invalidator: tiers.NewInvalidator(t),
		Verifier:    tracking.NewVerifier(t.Cache, p.FindTiers),
		Entries:     entry.NewConverter(t),
		Runner:      loading.NewRunner(t, loader),
		t:           p.world.t,
	}
}

// Address returns the address of a key.
func (c *Cache) Address(key string) base.Address {
	c.t.Helper()
	address, err := c.Keys.Locate(&key)
	Is(c.t, err, nil)
	return address
}

// Item begins the read of a key.
func (c *Cache) Item(key string) *tiers.Item {
	item := new(tiers.Item)
	c.Begin(item, c.Address(key))
	return item
}

// Lookup returns what the store has for a key.
func (c *Cache) Lookup(key string) *tiers.Item {
	item := c.Item(key)
	batch := c.NewBatch(c.t.Context(), []*tiers.Item{item}, tiers.ReadOptions{Probe: true})
	c.Store.Read(c.t.Context(), batch.Requests, batch.Options)
	return item
}

// Stored returns the text of the fresh value in the store, or None.
func (c *Cache) Stored(key string) (text string) {
	c.t.Helper()
	item := c.Lookup(key)
	switch {
	case item.State != store.StateFound:
		return None
	case item.Entry != nil:
		return Text(item.Entry)
	}

	payload, hasValue, err := item.Payload()
	Is(c.t, err, nil)
	if !hasValue {
		return None
	}
	Is(c.t, json.Unmarshal(payload, &text), nil)
	return text
}

// LocalRow returns the entry that the local tier would serve, or nil.
func (c *Cache) LocalRow(key string) *base.Row {
	address := c.Address(key)
	return c.Local.Get(address.Hash, address.Key)
}

// Lease takes the lease of a key.
func (c *Cache) Lease(mode store.LeaseMode, key string) *tiers.Item {
	c.t.Helper()
	item := c.Lookup(key)
	c.Store.Lease(c.t.Context(), mode, []*store.Request{&item.Request})
	Equal(c.t, "the state after a lease request", item.State, store.StateGranted)
	return item
}

// Fill stores a value in the store under a lease. An empty text stores "not found".
func (c *Cache) Fill(leased *tiers.Item, text string, options ...func(*store.Fill)) *store.Fill {
	c.t.Helper()
	fill, err := c.Entries.Encode(NewRow(*leased.Key.(*string), text))
	Is(c.t, err, nil)
	Equal(c.t, "the value was admitted", c.Entries.Admit(&fill), true)

	tags := c.Validity.TagStamp()
	fill.Request = &leased.Request
	fill.TagNumber = tags.Number
	fill.Cost = 1000
	for _, option := range options {
		option(&fill)
	}

	row := fill.Entry
	c.Entries.CheckTags(row, tags)
	row.Negative = text == ""
	row.Loaded = c.Now()
	row.Stamp = leased.Stamp
	row.Origin = leased.Granted.NewOrigin()
	row.Digest = c.Entries.Digest(&fill, row.Negative)
	if c.Kind.Placeholders {
		row.Origin = leased.Granted.Origin
		row.Digest = entry.PlaceholderDigest(row.Origin, row)
	}
	c.Store.Fill(c.t.Context(), []*store.Fill{&fill}, func(int, int) {})
	return &fill
}

// Put replaces the entry in the store like a load, without an invalidation.
func (c *Cache) Put(key, text string, options ...func(*store.Fill)) *base.Row {
	c.t.Helper()
	_, fill := c.put(key, text, options)
	return fill.Entry
}

// Copy is like Put, but also keeps a local copy.
func (c *Cache) Copy(key, text string, options ...func(*store.Fill)) *base.Row {
	c.t.Helper()
	item, fill := c.put(key, text, options)
	c.StoreCopy(item, fill.Entry, fill.Cost, tiers.FillLifetime(fill, c.Now()))
	return fill.Entry
}

func (c *Cache) put(key, text string, options []func(*store.Fill)) (*tiers.Item, *store.Fill) {
	c.t.Helper()
	c.Lose(key)
	item := c.Lease(store.LeaseToRead, key)
	fill := c.Fill(item, text, options...)
	Is(c.t, fill.Err, nil)
	return item, fill
}

// Lose removes a key from Redis without any process noticing.
func (c *Cache) Lose(key string) { c.Process.world.Redis.Del(c.Address(key).Physical) }

// Invalidate invalidates a key.
func (c *Cache) Invalidate(key string) {
	c.t.Helper()
	Is(c.t, c.Invalidator.Invalidate(c.t.Context(), []string{c.Address(key).Physical})[0], nil)
}

// LeavePending invalidates a key while Redis is down, so that it keeps the entry.
func (c *Cache) LeavePending(key string) {
	c.t.Helper()
	physical := c.Address(key).Physical
	c.Process.world.Down()
	c.Invalidator.Invalidate(c.t.Context(), []string{physical})
	c.Process.world.Up()
	Equal(c.t, "the delete is pending", c.Pending.Has(physical), true)
}

// LeaveReplay leaves a pending delete that spares the values from Set, as a failover does.
func (c *Cache) LeaveReplay(key string) {
	c.Pending.Confirm(c.Address(key).Physical, c.Pending.Next(), store.Removal{Extent: store.UpToTime(1)})
	c.Pending.Replay(c.Now())
}
