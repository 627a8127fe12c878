package base

import (
	"context"
	"time"

	"github.com/go-nearside/nearside/cache/internal/mode"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/barrier"
)

// Level is how much a read must verify.
type Level uint8

const (
	LevelOrdinary   Level = iota // it may use the local tier
	LevelConsistent              // it must be verified in a shared store
	LevelSource                  // an invalidation may not have been sent yet, so a value that can be loaded must be
)

// LevelOf returns the level of a read with ctx, whose mode is m.
func (c *Client) LevelOf(ctx context.Context, m *mode.Mode) Level {
	// A session's token is untrusted, so it is ignored during an outage, when it would cause database queries.
	sessionWrote := m.Session.Until() != 0 && !c.Backend.Failing()
	consistent := m.Consistent || sessionWrote

	if at, ok := barrier.Of(ctx); ok {
		since := time.Since(at)
		if since < 0 {
			return LevelSource
		}
		consistent = consistent || since < c.staleWindow()
	}

	if consistent && c.Backend.Shared() {
		return LevelConsistent
	}
	return LevelOrdinary
}

// ExtendSession makes the session of ctx consistent until every instance has noticed a write.
func (c *Client) ExtendSession(ctx context.Context) {
	session := mode.Of(ctx).Session
	if session != nil && c.Backend.Shared() {
		session.Extend(time.Now().Add(c.staleWindow()).UnixMilli())
	}
}

// windowMargin allows for clock differences between instances, and for the read that precedes a local copy.
const windowMargin = 2 * time.Second

// staleWindow returns how long a local entry can survive an invalidation whose message is lost.
func (c *Client) staleWindow() time.Duration {
	window := c.DegradedTTL + 4*c.Heartbeat
	if c.Backend.BusState() != store.BusLive {
		window = max(window, time.Duration(c.longestLocalTTL.Load()))
	}
	return window + windowMargin
}

// observeLocalTTL records the Policy.LocalTTL of a new cache.
func (c *Client) observeLocalTTL(ttl time.Duration) {
	for {
		longest := c.longestLocalTTL.Load()
		if longest >= int64(ttl) || c.longestLocalTTL.CompareAndSwap(longest, int64(ttl)) {
			return
		}
	}
}
