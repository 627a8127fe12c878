package ratelimit

import (
	"math"
	"time"
)

// usagesOf appends the usage of each limit of a call.
func (id *identity) usagesOf(named []*usage, c *call, now time.Time) []*usage {
	for i, l := range c.limits {
		named = append(named, id.usage(l, c.buckets[i], now))
	}
	return named
}

// charge adds a cost for each named usage to all its versions. Only the named one can exceed its capacity.
func (id *identity) charge(named []*usage, costs []float64, now time.Time) {
	id.changed = true
	for i, u := range id.versionsOf(named, now) {
		if u == named[i] {
			u.charge(costs[i], now)
		} else {
			u.chargeUpTo(u.capacity(), costs[i], now)
		}
	}
}

// overcharge adds costs regardless of the limits. Only a bucket can be overdrawn.
func (id *identity) overcharge(named []*usage, costs []float64, now time.Time) {
	for i, u := range id.versionsOf(named, now) {
		ceiling := u.capacity()
		if !u.limit.window() {
			ceiling *= 10
		}
		u.chargeUpTo(ceiling, costs[i], now)
	}
}

// refund adds a negative cost for each named usage to all its versions.
func (id *identity) refund(named []*usage, costs []float64, charged, now time.Time) {
	owed := make([]float64, 0, maxLimits)
	for i, u := range id.versionsOf(named, now) {
		owed = append(owed, max(0, -costs[i]-id.uncounted(u, now)))
	}
	for _, u := range id.versionsOf(named, now) {
		u.refund(owed[0], charged, now)
		owed = owed[1:]
	}
}

// uncounted returns the use that a full version has not counted, but a larger one with no longer a memory has.
func (id *identity) uncounted(u *usage, now time.Time) float64 {
	if u.used+1 <= u.capacity() {
		return 0
	}
	most := u.used
	for _, other := range id.usages {
		if other.group == u.group && other.memory() <= u.memory() {
			other.advance(now)
			most = max(most, other.used)
		}
	}
	return math.Floor(most - u.used + rounding)
}
