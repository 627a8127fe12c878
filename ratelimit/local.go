package ratelimit

import (
	"maps"
	"math"
	"sync"
	"time"
)

// localLimits enforces limits in memory while Redis is unavailable. It mirrors the state in Redis until then.
type localLimits struct {
	share float64 // of each limit; 0 means this process's recent share

	mu    sync.Mutex
	byKey map[string]map[bucket]*usage // guarded by mu; by identity and group
}

func newLocals(share float64) *localLimits {
	return &localLimits{share: share, byKey: map[string]map[bucket]*usage{}}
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
func (m *localLimits) shareOf(u *usage, l Limit) float64 {
	if m.share > 0 {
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

// usages returns the current usage of each limit of a call. m.mu must be held.
func (m *localLimits) usages(c *call, now time.Time) []*usage {
	all := m.byKey[c.key]
	if all == nil {
		makeRoom(m.byKey, c.key)
		all = map[bucket]*usage{}
		m.byKey[c.key] = all
	}
	usages := make([]*usage, len(c.buckets))
	for i, b := range c.buckets {
		group := b.group()
		if all[group] == nil {
			maps.DeleteFunc(all, func(_ bucket, u *usage) bool { return !u.end.IsZero() && now.After(u.end) })
			if b.slot == noName && len(all) >= maxUnnamed { // one limit with changing numbers
				group = bucket{slot: noName, kind: b.kind}
				if b.kind == kindCalendar {
					group.n = b.n
					group.u = b.u
				}
			}
		}
		if all[group] == nil {
			all[group] = new(usage)
		}
		usages[i] = all[group]
		if b.kind == kindCalendar {
			usages[i].end = time.Unix(b.n+b.u, 0)
		}
		usages[i].adopt(c.limits[i], b)
		usages[i].advance(c.limits[i], now)
	}
	return usages
}

// learn adopts the state that Redis reported, so that an outage starts from it.
func (m *localLimits) learn(c *call, now time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	charged := c.result.Allowed && !c.peek
	for i, u := range m.usages(c, now) {
		s := c.result.Limits[i]
		used := float64(s.Limit.capacity() - s.Remaining)
		at := now
		if s.Limit.window() && used > 0 {
			at = now.Add(min(0, s.ResetAfter-s.Limit.Period)) // a strict window lasts one step longer than its period
		}
		if charged {
			u.count(s.Limit, float64(c.cost), now)
			u.charge(s.Limit, float64(c.cost), now)
		}
		if charged || used > u.used {
			u.set(s.Limit, used, at)
		}
	}
}

// decide allows a call if all limits do. Costs are divided by the share, to account for the other processes:
// with a quarter, each request counts four times.
func (m *localLimits) decide(c *call, now time.Time) Result {
	m.mu.Lock()
	defer m.mu.Unlock()
	all := m.usages(c, now)
	result := Result{Allowed: true, Source: SourceLocal, Limits: make([]State, len(c.limits))}
	shares := make([]float64, len(c.limits))
	costs := make([]float64, len(c.limits))
	for i, l := range c.limits {
		u := all[i]
		shares[i] = m.shareOf(u, l)
		costs[i] = float64(c.cost) / shares[i]
		over := min(costs[i], float64(l.capacity())) + u.used - float64(l.capacity()) // one request fits, however small the share
		result.Limits[i] = State{Limit: l, RetryAfter: u.after(l, over, now)}
		result.Allowed = result.Allowed && over <= 0
	}
	for i, l := range c.limits {
		u, s := all[i], &result.Limits[i]
		if result.Allowed && !c.peek {
			u.charge(l, costs[i], now)
		}
		left := max(0, float64(l.capacity())-u.used) * shares[i]
		s.Remaining = int64(left)
		s.ResetAfter = u.after(l, u.used, now)
		if u.used > 0 {
			s.MoreAfter = min(s.ResetAfter, u.after(l, u.used-float64(l.capacity())+(math.Floor(left)+1)/shares[i], now))
		}
	}
	result.decide()
	return result
}

// settle adjusts a call's charge by difference, whether this process or Redis decided it.
func (m *localLimits) settle(c *call, difference int64, now time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.byKey[c.key] == nil {
		return
	}
	for i, u := range m.usages(c, now) {
		l := c.limits[i]
		cost := float64(difference)
		if c.result.Source == SourceLocal {
			cost /= m.shareOf(u, l)
		}
		if cost < 0 {
			u.refund(l, -cost, c.answered, now)
		} else if l.window() {
			u.charge(l, min(cost, float64(l.capacity())), now)
		} else {
			u.charge(l, min(cost, max(0, 10*float64(l.capacity())-u.used)), now)
		}
	}
}

func (m *localLimits) forget(key string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.byKey, key)
}
