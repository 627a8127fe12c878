package cache

import (
	"cmp"
	"context"
	"time"

	"github.com/go-nearside/nearside/cache/internal/mode"
	"github.com/go-nearside/nearside/cache/internal/store"
)

// Consistent returns a context whose reads reflect every invalidation that any instance had confirmed
// before the read began. They skip the local tier, so a cached value costs a Redis round trip. If
// Redis is unavailable, Policy.Fallback applies, but no local entry is served.
//
// The contexts passed to loaders and to the function of Update are already consistent. Package
// session makes reads consistent only for clients that have written recently.
func Consistent(ctx context.Context) context.Context {
	return mode.With(ctx, func(m *mode.Mode) { m.Consistent = true })
}

// consistent reports whether a read must be verified in Redis. A session's marker is untrusted, so it
// is ignored during an outage, when it would cause database queries.
func (c *Client) consistent(m *mode.Mode) bool {
	return !c.Local() && (m.Consistent || m.Session.Until() != 0 && c.read.OpenBreakers() == 0)
}

// skipsLocal reports whether a read must not use the local tier.
func (c *Client) skipsLocal(ctx context.Context) bool {
	m := mode.Of(ctx)
	return m != mode.Default && (m.Bypasses() || c.consistent(m))
}

// sessionMargin allows for clock differences between instances.
const sessionMargin = 2 * time.Second

// extendSession makes the session of ctx consistent for as long as a local entry can survive a lost
// message.
func (c *Client) extendSession(ctx context.Context) {
	session := mode.Of(ctx).Session
	if session == nil || c.Local() {
		return
	}
	window := c.config.DegradedTTL + 4*c.config.Heartbeat
	if c.link.BusState() != store.BusLive {
		for _, cache := range c.members() {
			window = max(window, cache.Policy().LocalTTL)
		}
	}
	session.Extend(time.Now().Add(window + sessionMargin).UnixMilli())
}

// A consistent read starts with a probe, which also updates the process's epoch and tags. After a
// miss it continues like any other read, except that it shares only flights that meet its freshness.

// freshness is the condition for sharing a flight. The zero value accepts any.
type freshness struct {
	since      int64       // when the probe began, on the client's clock
	lease      store.Token // the lease that the probe found
	unverified bool        // the probe failed; such reads have separate flights, which skip Redis
	repeated   bool        // an ordinary flight has already proved useless
	direct     bool        // only a load that began at since or later will do; such flights skip both tiers
	origin     uint64      // unless 0, only an entry with this origin will do, and a load stores one; see index_lookup.go
}

// whyDirect marks the attempts of direct reads.
const whyDirect Why = "direct"

// direct returns the freshness of a read from the source. Unlike under Bypass, its load is shared with
// concurrent direct reads and counts toward Config.MaxLoads.
func (c *Cache[K, V]) direct() freshness { return freshness{since: c.client.clock.Now(), direct: true} }

// sameKind reports whether two reads can share a flight at all.
func (need *freshness) sameKind(other *freshness) bool {
	return need.unverified == other.unverified && need.direct == other.direct && need.origin == other.origin
}

func (need *freshness) acceptsOrigin(origin uint64) bool {
	return need.origin == 0 || need.origin == origin
}

// loadStart records the conditions under which a flight called the loader.
type loadStart struct {
	at    int64       // 0 if nested reads may use the local tier
	lease store.Token // a lease that was in Redis before the call
}

// acceptsLoad reports whether a load has missed no invalidation of its key: it began after the read,
// or the probe still found its lease, which an invalidation would have removed.
func (need *freshness) acceptsLoad(start *loadStart) bool {
	return start.at >= need.since || start.lease == need.lease && need.lease != store.Token{}
}

// worthJoining reports whether the answer of f may turn out to be fresh enough.
func (f *flight[K, V]) worthJoining(need *freshness) bool {
	switch {
	case need.since == 0:
		return true
	case f.completed.Load():
		return f.satisfies(need, &f.answer)
	case need.repeated && f.need.since == 0:
		return false
	}
	// Without Redis, waiting for the running load and sharing the next one protects the database.
	return need.unverified || need.direct || !f.loading.Load() || need.acceptsLoad(&f.start)
}

// satisfies reports whether an answer from f is fresh enough.
func (f *flight[K, V]) satisfies(need *freshness, a *answer[V]) bool {
	switch {
	case need.since == 0 || !a.describesRow():
		return true
	case a.tier == TierLoader:
		return need.acceptsLoad(&f.start)
	}
	return a.tier == TierRedis && f.began >= need.since && !need.unverified
}

// markLoading records the start of a load, and returns the mode for the loader's own reads. Those may
// use the local tier only if the result reaches neither Redis nor a consistent read.
func markLoading[K comparable, V any](attempts []*attempt[K, V], now int64) *mode.Mode {
	nested := mode.Default
	for _, a := range attempts {
		if !a.withoutRedis() || a.need.since != 0 {
			nested, a.start = mode.Nested, loadStart{now, cmp.Or(a.reading.Lease, a.need.lease)}
		}
		a.loading.Store(true)
	}
	return nested
}
