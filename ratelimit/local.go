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

// shareEstimate is this process's recent use of a limit in Wait.
type shareEstimate struct {
	recentUse      float64   // decays exponentially
	since, counted time.Time // the first and last call that it includes
}

// count records usage by this process that Redis allowed.
func (e *shareEstimate) count(l Limit, cost float64, now time.Time) {
	if e.since.IsZero() {
		e.since = now
	}
	e.recentUse = e.recentUse*math.Exp(-now.Sub(e.counted).Seconds()/horizon(l)) + cost
	e.counted = now
}

// horizon returns the time constant, in seconds, of the moving average that estimates this process's share.
// Ten periods smooth out the burst at the start of each.
func horizon(l Limit) float64 { return max(1, 10*l.Period.Seconds()) }

// shareOf returns the fraction of a limit that this process may use.
func (m *localLimits) shareOf(c *call, u *usage) float64 {
	if !c.waits || !m.estimatesWaits {
		return m.share
	}
	l := u.limit
	span := u.share.counted.Sub(u.share.since)
	seen := max(span, l.Period).Seconds()
	all := float64(l.Count) / l.Period.Seconds() * horizon(l) * (1 - math.Exp(-seen/horizon(l))) // the total that the limit allows in that time
	if l.window() && span >= l.Period {
		all += float64(l.Count) * math.Exp(-seen/horizon(l)) // a span of n periods includes the bursts of n+1 windows
	}
	return max(minShare, min(1, u.share.recentUse/all))
}

// minShare is the share of a process that has not used the limit recently.
const minShare = 0.1

// rounding covers the error of floating-point arithmetic, so that a request fits at exactly its RetryAfter.
const rounding = 1e-9

// learn adopts the state that Redis reported, so that an outage starts from it.
func (m *localLimits) learn(c *call, now time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	id := m.identities.get(c.key, now)
	id.note(c.result.Limits, now)
	known := len(id.usages)
	named := id.usagesOf(make([]*usage, 0, maxLimits), c, now)
	charged := c.result.Allowed && !c.peek
	if charged {
		var costs [maxLimits]float64
		for i := range named {
			costs[i] = float64(c.cost)
		}
		id.charge(named, costs[:], now)
	}
	for i, s := range c.result.Limits {
		u := named[i]
		used := float64(s.Limit.capacity() - s.Remaining)
		at := now
		if s.Limit.window() && used > 0 {
			at = now.Add(min(0, s.ResetAfter-u.limit.Period)) // a strict window lasts one step longer than its period
		}
		if charged && c.waits {
			u.share.count(s.Limit, float64(c.cost), now)
		}
		if charged || used > u.used {
			u.set(used, at)
		}
	}
	if c.peek {
		id.revert(known)
	}
	id.finish(named, now)
}

// decide allows a call if all limits do. Costs are divided by the share, to account for the other processes:
// with a quarter, each request counts four times.
func (m *localLimits) decide(c *call) Result {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now() // under the lock, so that the usage never goes back in time
	c.answered = now
	id := m.identities.get(c.key, now)
	known := len(id.usages)
	result := Result{Allowed: true, Source: SourceLocal, Limits: make([]State, len(c.limits))}
	named := id.usagesOf(make([]*usage, 0, maxLimits), c, now)
	var shares, costs [maxLimits]float64
	for i, u := range named {
		shares[i] = m.shareOf(c, u)
		costs[i] = float64(c.cost) / shares[i]
		over := min(costs[i], u.capacity()) + u.used - u.capacity() // one request fits, however small the share
		result.Limits[i].Limit = c.limits[i]
		if over > rounding {
			result.Limits[i].RetryAfter = u.after(over, now)
			result.Allowed = false
		}
	}
	if result.Allowed && !c.peek {
		id.charge(named, costs[:], now)
	}
	for i, u := range named {
		s := &result.Limits[i]
		left := math.Floor(max(0, u.capacity()-u.used)*shares[i] + rounding)
		s.Remaining = int64(left)
		s.ResetAfter = u.after(u.used, now)
		if u.used > 0 {
			s.MoreAfter = min(s.ResetAfter, u.after(u.used-u.capacity()+(left+1)/shares[i], now))
		}
	}
	if c.peek {
		id.revert(known)
	}
	id.finish(named, now)
	id.note(result.Limits, now)
	result.decide()
	return result
}

// settle adjusts a call's charge by difference, whether this process or Redis decided it.
func (m *localLimits) settle(c *call, difference int64, now time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	id := m.identities.byKey[c.key]
	if id == nil || difference == 0 {
		return
	}
	named := id.usagesOf(make([]*usage, 0, maxLimits), c, now)
	var costs [maxLimits]float64
	for i := range named {
		costs[i] = float64(difference)
		if c.result.Source == SourceLocal {
			costs[i] /= m.shareOf(c, named[i])
		}
	}
	if difference < 0 {
		id.refund(named, costs[:], c.answered, now)
	} else {
		id.overcharge(named, costs[:], now)
	}
	id.changed = true
	id.finish(named, now)
}

func (m *localLimits) forget(key string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.identities.byKey, key)
}
