package cache

import (
	"context"
	"errors"
	"time"

	"github.com/go-nearside/nearside/cache/internal/store"
)

// A caller joins a flight before its answer is known, and then checks whether it may use that answer.

// arrival is the state when a call began.
type arrival struct {
	tagSequence uint64
	at          int64 // only with Policy.ReplicaLag or a maxAge
	// maxAge is how long before at a shared load may have begun, because an invalidation since then may have
	// been missed. It is negative while the bus is live, because a message then detaches the flight.
	maxAge time.Duration
}

func (c *Cache[K, V]) arrive() arrival {
	arrived := arrival{tagSequence: c.validity.TagStamp().Sequence, maxAge: -1}
	switch c.client.link.BusState() {
	case store.BusDown:
		arrived.maxAge = c.client.config.Heartbeat
	case store.BusDisabled:
		arrived.maxAge = max(0, c.policy.LocalTTL)
	}
	if c.policy.ReplicaLag > 0 || arrived.maxAge >= 0 {
		arrived.at = c.client.clock.Now()
	}
	return arrived
}

// awaitAnswer waits for a flight of this caller or of others. It reports false if the read must be repeated.
func (c *Cache[K, V]) awaitAnswer(ctx context.Context, f *flight[K, V], others bool, loader Loader[K, V], joined time.Time, arrived arrival, need freshness) (answer[V], bool) {
	a := c.wait(ctx, f, others)
	switch {
	case a.err != errWouldDeadlock:
		return a, !others || !c.mustRepeat(ctx, f, &a, joined, arrived, need)
	case others && f.completed.Load() && f.answer.err == errWouldDeadlock: // that concerns the caller who started it
		return a, false
	}
	return c.loadSeparately(ctx, f.key, loader), true
}

// mustRepeat reports whether a caller that joined another caller's flight has to read again,
// because the answer may have been invalid or expired when the caller arrived, or because the load
// timed out well before the caller's own LoadTimeout.
func (c *Cache[K, V]) mustRepeat(ctx context.Context, f *flight[K, V], a *answer[V], joined time.Time, arrived arrival, need freshness) bool {
	if !f.satisfies(&need, a) || a.expires != 0 && arrived.at > max(a.expires, a.loaded) {
		return true
	}
	if !a.validFor(arrived.tagSequence) {
		c.flights.remove(f) // it stays joinable while its value is being stored
		return true
	}
	if need.since == 0 && c.tooOld(f, a, arrived) {
		a.awaitFill(ctx) // the repeated read then finds the value in Redis, unless it was invalidated
		c.flights.remove(f)
		return true
	}
	_, timedOut := errors.AsType[*loadTimeout](a.err)
	return timedOut && ctx.Err() == nil && time.Since(joined) < c.policy.LoadTimeout*9/10
}

// awaitFill waits until the load that produced an answer has stored it, if the answer supports that.
func (a *answer[V]) awaitFill(ctx context.Context) {
	if a.filled != nil {
		select {
		case <-a.filled:
		case <-ctx.Done():
		}
	}
}

// tooOld reports whether an answer was last known to be valid more than maxAge before a caller arrived.
// Answers that were produced without Redis have their own bounds.
func (c *Cache[K, V]) tooOld(f *flight[K, V], a *answer[V], arrived arrival) bool {
	switch {
	case arrived.maxAge < 0 || !a.describesRow() || a.why == WhyRedis || a.why == WhyBypassed:
		return false
	case a.stale:
		unverifiedAllowed := c.policy.Fallback == FallbackStale && c.client.link.BusState() == store.BusDown
		return !unverifiedAllowed && arrived.at-f.began > int64(arrived.maxAge)
	}
	return a.tier == TierLoader && arrived.at-a.loaded > int64(arrived.maxAge)
}
