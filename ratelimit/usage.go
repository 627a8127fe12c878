package ratelimit

import (
	"math"
	"slices"
	"time"
)

// usage is this process's estimate of how much of one version of a limit all processes have used.
type usage struct {
	group   bucket // see bucket.group
	version bucket
	limit   Limit

	used float64
	at   time.Time // when used was computed for a bucket, or when a fixed window began
	seen time.Time // when a call that changed the identity last named this version, or the start of that call's fixed window
	log  []logged  // the parts of used in a sliding window, oldest first
	hold hold

	// For a bucket, since it was last full: the first charge that was refunded, and the total withheld from
	// refunds.
	firstRefunded time.Time
	withheld      float64

	share shareEstimate
}

// logged is the use within one tick of a sliding window. It counts until a period after last.
type logged struct {
	first, last time.Time
	cost        float64
}

func (u *usage) capacity() float64 { return float64(u.limit.capacity()) }

// end returns the end of a calendar period.
func (u *usage) end() time.Time { return time.Unix(u.version.n+u.version.u, 0) }

// memory returns the time after which a request no longer counts.
func (u *usage) memory() time.Duration {
	if u.limit.window() {
		return u.limit.Period
	}
	return time.Duration(math.Round(float64(u.limit.Period) * (u.capacity() / float64(u.limit.Count))))
}

// advance restores the capacity that has become available by now.
func (u *usage) advance(now time.Time) {
	l := &u.limit
	switch {
	case l.Calendar.unit != "":
		u.at = now
		if !now.Before(u.end()) {
			u.used = 0
		}
	case l.StrictWindow:
		u.log = slices.DeleteFunc(u.log, func(part logged) bool { return !u.endOf(part.last).After(now) })
		u.used = 0
		u.at = now
		for _, part := range u.log {
			u.used += part.cost
		}
	case !l.FixedWindow:
		u.used = max(0, u.used-refill(*l, now.Sub(u.at)))
		u.at = now
		if u.used == 0 {
			u.withheld = 0
		}
	case u.used == 0 || !u.endOf(u.at).After(now):
		u.used = 0
		u.at = now
	}
}

func refill(l Limit, d time.Duration) float64 {
	return float64(d) / float64(l.Period) * float64(l.Count)
}

// charge adds use, even above the capacity, which a small share of a small bucket requires.
func (u *usage) charge(cost float64, now time.Time) {
	u.used += cost
	if !u.limit.StrictWindow || cost == 0 {
		return
	}
	if n := len(u.log); n == 0 || now.Sub(u.log[n-1].first) >= u.limit.Period/strictTicks {
		u.log = append(u.log, logged{first: now})
	}
	newest := &u.log[len(u.log)-1]
	newest.cost += cost
	if now.After(newest.last) {
		newest.last = now
	}
}

// chargeUpTo adds use, but does not raise the total above a ceiling.
func (u *usage) chargeUpTo(ceiling, cost float64, now time.Time) {
	total := max(u.used, min(u.used+cost, ceiling))
	u.charge(cost, now)
	u.set(total, u.at)
}

// set replaces the total. A sliding window dates additional use at the given time, and drops its
// oldest use first.
func (u *usage) set(used float64, at time.Time) {
	if used > u.used {
		u.charge(used-u.used, at)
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
func (u *usage) refund(cost float64, charged, now time.Time) {
	l := u.limit
	switch {
	case l.Calendar.unit != "":
	case l.StrictWindow:
		owed := cost
		for i, part := range slices.Backward(u.log) {
			if !part.first.After(charged) { // carryOver may have dated the charge earlier
				gone := min(owed, part.cost)
				u.log[i].cost -= gone
				owed -= gone
			}
		}
		cost -= owed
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
func (u *usage) after(amount float64, now time.Time) (d time.Duration) {
	l := &u.limit
	switch {
	case amount <= 0:
		return 0
	case l.Calendar.unit != "":
		return u.end().Sub(now)
	case l.FixedWindow:
		return u.endOf(u.at).Sub(now)
	case l.StrictWindow:
		for i := 0; i < len(u.log) && amount > 0; i++ {
			d = u.endOf(u.log[i].last).Sub(now)
			amount -= u.log[i].cost
		}
		return d
	}
	return time.Duration(math.Ceil(amount * float64(l.Period) / float64(l.Count)))
}
