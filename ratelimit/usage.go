package ratelimit

import (
	"math"
	"slices"
	"time"
)

// usage is this process's estimate of how much of a limit all processes have used.
type usage struct {
	group   bucket // see bucket.group
	limit   Limit  // as of the last charge
	version bucket // its numbers

	used float64
	at   time.Time // when used was computed for a bucket, or when a fixed window began
	end  time.Time // of a calendar period
	log  []logged  // the parts of used in a sliding window, oldest first

	// For a bucket, since it was last full: the first charge that was refunded, and the total withheld from
	// refunds.
	firstRefunded time.Time
	withheld      float64

	recentUse      float64   // this process's recent use, decaying exponentially
	since, counted time.Time // the first and last call included in here
}

// logged is the use within one tick of a sliding window. It counts until a period after last.
type logged struct {
	first, last time.Time
	cost        float64
}

// as returns a copy for other numbers of the limit. As in Redis, at most their capacity carries over.
func (u *usage) as(l Limit, version bucket) *usage {
	other := *u
	other.limit = l
	other.version = version
	other.log = nil
	if l.StrictWindow {
		other.log = slices.Clone(u.log)
	}
	other.set(l, min(u.used, float64(l.capacity())), u.at)
	return &other
}

// advance restores the capacity that has become available by now.
func (u *usage) advance(l Limit, now time.Time) {
	switch passed := now.Sub(u.at); {
	case l.Calendar.unit != "":
	case l.StrictWindow:
		if len(u.log) == 0 && u.used > 0 { // the limit had another algorithm before
			u.log = []logged{{u.at, u.at, u.used}}
		}
		u.log = slices.DeleteFunc(u.log, func(part logged) bool { return now.Sub(part.last) >= l.Period })
		u.used = 0
		u.at = now
		for _, part := range u.log {
			u.used += part.cost
		}
	case !l.FixedWindow:
		u.used = max(0, u.used-refill(l, passed))
		u.at = now
		if u.used == 0 {
			u.withheld = 0
		}
	case passed >= l.Period || u.used == 0:
		u.used = 0
		u.at = now
	}
}

func refill(l Limit, d time.Duration) float64 {
	return float64(d) / float64(l.Period) * float64(l.Count)
}

// charge adds use, even above the capacity, which a small share of a small bucket requires.
func (u *usage) charge(l Limit, cost float64, now time.Time) {
	u.used += cost
	if !l.StrictWindow {
		return
	}
	if n := len(u.log); n == 0 || now.Sub(u.log[n-1].first) >= l.Period/strictTicks {
		u.log = append(u.log, logged{first: now})
	}
	newest := &u.log[len(u.log)-1]
	newest.cost += cost
	if now.After(newest.last) {
		newest.last = now
	}
}

// set replaces the total. A sliding window dates additional use at the given time, and drops its
// oldest use first.
func (u *usage) set(l Limit, used float64, at time.Time) {
	if used > u.used {
		u.charge(l, used-u.used, at)
	}
	for i := range u.log {
		gone := min(u.log[i].cost, max(0, u.used-used))
		u.log[i].cost -= gone
		u.used -= gone
	}
	u.used = used
	u.at = at
}

// refund removes the part of a charge that still counts.
func (u *usage) refund(l Limit, cost float64, charged, now time.Time) {
	switch {
	case l.Calendar.unit != "":
	case l.StrictWindow:
		i := slices.IndexFunc(u.log, func(part logged) bool { return !part.last.Before(charged) })
		if i < 0 || now.Sub(charged) >= l.Period {
			return
		}
		cost = min(cost, u.log[i].cost)
		u.log[i].cost -= cost
	case !l.FixedWindow:
		// Overlapping charges share one refill, which is withheld only once.
		if u.withheld == 0 || charged.Before(u.firstRefunded) {
			u.firstRefunded = charged
		}
		withheld := max(0, min(cost, refill(l, now.Sub(charged)), refill(l, now.Sub(u.firstRefunded))-u.withheld))
		cost -= withheld
		u.withheld += withheld
	case charged.Before(u.at):
		return
	}
	u.used = max(0, u.used-cost)
}

// after returns the time until the given amount of capacity has been restored.
func (u *usage) after(l Limit, amount float64, now time.Time) (d time.Duration) {
	switch {
	case amount <= 0:
		return 0
	case l.Calendar.unit != "":
		return u.end.Sub(now)
	case l.FixedWindow:
		return l.Period - now.Sub(u.at)
	case l.StrictWindow:
		for i := 0; i < len(u.log) && amount > 0; i++ {
			d = l.Period - now.Sub(u.log[i].last)
			amount -= u.log[i].cost
		}
		return d
	}
	return time.Duration(math.Ceil(amount * float64(l.Period) / float64(l.Count)))
}
