// Package base has what all parts of the engine share: the description of a cache, its counters and errors, and the
// services of its client. It takes no part in reads and writes.
package base

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/go-nearside/nearside/cache/internal/lookups"
	"github.com/go-nearside/nearside/cache/internal/mode"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/servertime"
)

// Config describes a new cache.
type Config struct {
	Name   string
	Policy Policy
	Keys   Keys
	Values Values

	// These fields only decide the Kind.
	HasLoader         bool
	Authoritative     bool
	GrantsAccess      bool
	DeniesAccess      bool
	LocalOnly         bool
	TrackDependencies bool
}

// Cache describes one cache, and knows whether it is closed. Each part of the engine embeds it. Its exported fields do
// not change, except for those from Lookups on.
type Cache struct {
	Name   string
	Kind   Kind
	Policy Policy
	Keys   Keys
	Values Values
	Client *Client
	Log    *slog.Logger

	rollout  atomic.Uint32
	closed   atomic.Bool
	stopping chan struct{}                        // closed after closed is set
	warnedAt servertime.Atomic[servertime.Client] // see Warn

	Lookups lookups.Keys
	// FollowsFeed is set for the cache of a wrapped function, and once an entry of any other has depended on one.
	FollowsFeed atomic.Bool
	demand      demand
	Counters    Counters
}

// NewCache returns the description of a cache.
func NewCache(client *Client, config Config) *Cache {
	client.observeLocalTTL(config.Policy.LocalTTL)

	c := &Cache{
		Name:     config.Name,
		Kind:     kindOf(&config, client.Backend.Shared()),
		Policy:   config.Policy,
		Keys:     config.Keys,
		Values:   config.Values,
		Client:   client,
		Log:      client.Log.With("cache", config.Name),
		stopping: make(chan struct{}),
	}
	c.Lookups.Allowed = &client.ContextKeys
	c.Lookups.Warn = c.warnOfUse
	return c
}

// Now returns the time on the client's clock.
func (c *Cache) Now() servertime.Client { return c.Client.Clock.Now() }

// BusState reports whether this process receives the invalidations of others. While a server does not accept those, the source
// changes without them, unless the cache is authoritative.
func (c *Cache) BusState() store.BusState {
	state := c.Client.Backend.BusState()
	if state == store.BusLive && !c.Kind.Authoritative && c.Client.Backend.Unwritable() {
		return store.BusDown
	}
	return state
}

// Rollout returns the current mode.
func (c *Cache) Rollout() Rollout { return Rollout(c.rollout.Load()) }

// RecordRollout records the mode that engine.Modes has set.
func (c *Cache) RecordRollout(r Rollout) { c.rollout.Store(uint32(r)) }

// Immediate removes Bypass and InTx from the context of a call to an authoritative cache. There is no source to read
// instead, and its values are not part of the transaction.
func (c *Cache) Immediate(ctx context.Context) context.Context {
	if !c.Kind.Authoritative || !mode.Of(ctx).Uncommitted() {
		return ctx
	}
	return mode.With(ctx, func(m *mode.Mode) {
		m.Bypass = false
		m.Tx = nil
	})
}

// CheckMiss returns an error if the absence of a key would allow access, although the key may have been evicted.
func (c *Cache) CheckMiss(ctx context.Context) error {
	if !c.Kind.Denies {
		return nil
	}
	err := c.Client.Backend.Evicted(ctx)
	if err == nil || err == ctx.Err() {
		return err
	}
	return fmt.Errorf("%w: %w", ErrUnavailable, err)
}

// SetStopped makes further calls fail with ErrClosed.
func (c *Cache) SetStopped() {
	if c.closed.CompareAndSwap(false, true) {
		close(c.stopping)
	}
}

// Stopped reports whether the cache itself is closed.
func (c *Cache) Stopped() bool { return c.closed.Load() }

// Stopping returns a channel that is closed together with the cache.
func (c *Cache) Stopping() <-chan struct{} { return c.stopping }

// Ended reports whether the cache or its client is closed.
func (c *Cache) Ended() bool { return c.closed.Load() || c.Client.Closed.Load() }

// Usable returns an error if a call that needs more than the local tier must not continue.
func (c *Cache) Usable(ctx context.Context) error {
	if c.Ended() {
		return ErrClosed
	}
	return ctx.Err()
}

// Enter is like Usable, and on success makes the client's Close wait until Leave is called.
func (c *Cache) Enter(ctx context.Context) error {
	if err := c.Usable(ctx); err != nil {
		return err
	}
	if !c.Client.Work.Enter() {
		return ErrClosed
	}
	return nil
}

// Leave ends the call that Enter has begun.
func (c *Cache) Leave() { c.Client.Work.Leave() }

// Sleep waits for a duration. It reports false if the cache or its client is closed first.
func (c *Cache) Sleep(d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-c.stopping:
		return false
	case <-c.Client.Closing:
		return false
	}
}
