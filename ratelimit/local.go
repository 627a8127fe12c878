package ratelimit

import (
	"math"
	"sync"
	"time"
)

// localLimits enforces limits in memory, without Redis or while that is unavailable. Until then, it mirrors the state in Redis.
type localLimits struct {
	share          float64 // of each limit
	estimatesWaits bool    // Wait gets this process's recent share instead

	mu         sync.Mutex
	identities identities // guarded by mu
}

func newLocals(share float64, capacity int) *localLimits {
	return &localLimits{share: share, identities: identities{capacity: capacity, byKey: map[string]*identity{}}}
}

// count records usage by this process that Redis allowed.
func (u *usage) count(l Limit, cost float64, now time.Time) {
	if u.since.IsZero() {
		u.since = now
	}
	u.recentUse = u.recentUse*math.Exp(-now.Sub(u.counted).Seconds()/horizon(l)) + cost
	u.counted = now
}

// horizon returns the time constant, in seconds, of the moving average that estimates this process's share.
// Ten periods smooth out the burst at the start of each.
func horizon(l Limit) float64 { return max(1, 10*l.Period.Seconds()) }

// shareOf returns the fraction of a limit that this process may use.
func (m *localLimits) shareOf(c *call, u *usage, l Limit) float64 {
	if !c.waits || !m.estimatesWaits {
		return m.share
	}
	seen := max(u.counted.Sub(u.since), l.Period).Seconds()
	all := float64(l.Count) / l.Period.Seconds() * horizon(l) * (1 - math.Exp(-seen/horizon(l))) // the total that the limit allows in that time
	if span := u.counted.Sub(u.since); l.window() && span >= l.Period {
		all += float64(l.Count) * math.Exp(-seen/horizon(l)) // a span of n periods includes the bursts of n+1 windows
	}
	return max(minShare, min(1, u.recentUse/all))
}

// minShare is the share of a process that has not used the limit recently.
const minShare = 0.1

// rounding covers the error of floating-point arithmetic, so that a request fits at exactly its RetryAfter.
const rounding = 1e-9

// learn adopts the state that Redis reported, so that an outage starts from it.
func (m *localLimits) learn(c *call, now time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	charged := c.result.Allowed && !c.peek
	id := m.identities.get(c.key, now)
	id.note(c.result.Limits, now)
	for i, s := range c.result.Limits {
		u := id.usage(s.Limit, c.buckets[i], now)
		used := float64(s.Limit.capacity() - s.Remaining)
		at := now
		if s.Limit.window() && used > 0 {
			at = now.Add(min(0, s.ResetAfter-s.Limit.Period)) // a strict window lasts one step longer than its period
		}
		if charged && c.waits {
			u.count(s.Limit, float64(c.cost), now)
		}
		if charged {
			u.charge(s.Limit, float64(c.cost), now)
		}
		if charged || used > u.used {
			u.set(s.Limit, used, at)
			id.keep(u)
		}
	}
}

// decide allows a call if all limits do. Costs are divided by the share, to account for the other processes:
// with a quarter, each request counts four times.
func (m *localLimits) decide(c *call) Result {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now() // under the lock, so that the usage never goes back in time
	c.answered = now
	id := m.identities.get(c.key, now)
	result := Result{Allowed: true, Source: SourceLocal, Limits: make([]State, len(c.limits))}
	var all [maxLimits]*usage
	var shares, costs [maxLimits]float64
	for i, l := range c.limits {
		u := id.usage(l, c.buckets[i], now)
		all[i] = u
		shares[i] = m.shareOf(c, u, l)
		costs[i] = float64(c.cost) / shares[i]
		over := min(costs[i], float64(l.capacity())) + u.used - float64(l.capacity()) // one request fits, however small the share
		result.Limits[i].Limit = l
		if over > rounding {
			result.Limits[i].RetryAfter = u.after(l, over, now)
			result.Allowed = false
		}
	}
	for i, l := range c.limits {
		u, s := all[i], &result.Limits[i]
		if result.Allowed && !c.peek {
			u.charge(l, costs[i], now)
			id.keep(u)
		}
		left := math.Floor(max(0, float64(l.capacity())-u.used)*shares[i] + rounding)
		s.Remaining = int64(left)
		s.ResetAfter = u.after(l, u.used, now)
		if u.used > 0 {
			s.MoreAfter = min(s.ResetAfter, u.after(l, u.used-float64(l.capacity())+(left+1)/shares[i], now))
		}
	}
	id.note(result.Limits, now)
	result.decide()
	return result
}

// settle adjusts a call's charge by difference, whether this process or Redis decided it.
func (m *localLimits) settle(c *call, difference int64, now time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	id := m.identities.byKey[c.key]
	if id == nil {
		return
	}
	for i, charged := range c.limits {
		u := id.find(id.usage(charged, c.buckets[i], now).group)
		l := u.limit // its numbers may have changed since
		u.advance(l, now)
		cost := float64(difference)
		if c.result.Source == SourceLocal {
			cost /= m.shareOf(c, u, l)
		}
		if cost < 0 {
			u.refund(l, -cost, c.answered, now)
		} else if l.window() {
			u.charge(l, min(cost, max(0, float64(l.capacity())-u.used)), now)
		} else {
			u.charge(l, min(cost, max(0, 10*float64(l.capacity())-u.used)), now)
		}
	}
}

func (m *localLimits) forget(key string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.identities.byKey, key)
}
