package ratelimit

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/go-nearside/nearside/internal/option"
)

// Limit is a number of requests per period. Limits are comparable and can be shared.
//
//	ratelimit.PerSecond(10).Burst(20)
//	ratelimit.Per(1000, 24*time.Hour).Named("daily")
type Limit struct {
	// Name distinguishes the limits of an identity. If a named limit's numbers change, as with pricing
	// plans, its usage carries over. Unnamed limits are identified by their numbers, and appear in
	// results and headers as count and period, such as "10/1s".
	Name string
	// Count is the number of requests per Period. A token bucket allows a burst of Capacity in
	// addition, so PerMinute(5) can allow 10 in one minute.
	Count int64
	// Period is a length of time, not the time until a deadline. Above ten seconds, it must be whole
	// milliseconds.
	Period time.Duration
	// Capacity is the largest burst. Default: Count.
	Capacity int64
	// FixedWindow selects a counter that resets one Period after its first request.
	FixedWindow bool
	// StrictWindow selects a sliding window: no interval of length Period has more than Count requests.
	StrictWindow bool
	// Calendar aligns the window with the calendar, and determines Period and FixedWindow. See [PerCalendarDay].
	Calendar Calendar
	// ShadowMode counts the limit without enforcing it. See [Limit.Shadow].
	ShadowMode bool
}

// Per returns a token bucket with a capacity of count that refills once per period. A full bucket can
// therefore admit up to twice count requests in one period. Burst(1) spaces requests evenly.
func Per(count int64, period time.Duration) Limit { return Limit{Count: count, Period: period} }

// PerSecond returns Per(count, time.Second).
func PerSecond(count int64) Limit { return Per(count, time.Second) }

// PerMinute returns Per(count, time.Minute).
func PerMinute(count int64) Limit { return Per(count, time.Minute) }

// PerHour returns Per(count, time.Hour).
func PerHour(count int64) Limit { return Per(count, time.Hour) }

// Burst returns the limit with a different bucket capacity.
func (l Limit) Burst(capacity int64) Limit { l.Capacity = capacity; return l }

// Named returns the limit with a name, under which its usage carries over when its numbers change.
func (l Limit) Named(name string) Limit { l.Name = name; return l }

// Fixed returns the limit as a fixed window.
func (l Limit) Fixed() Limit { l.FixedWindow = true; return l }

// Strict returns the limit as a sliding window: PerMinute(5).Strict() admits at most 5 requests in any
// minute.
func (l Limit) Strict() Limit { l.StrictWindow = true; return l }

func (l Limit) String() string {
	if l.Name != "" {
		return l.Name
	}
	if l.Calendar.unit != "" {
		return fmt.Sprintf("%d/%s", l.Count, l.Calendar.unit)
	}
	return fmt.Sprintf("%d/%v", l.Count, l.Period)
}

// Check validates the limit. Limiter methods do this too; call Check to validate configuration at
// startup.
func (l Limit) Check() error {
	_, err := l.bucket()
	return err
}

func (l Limit) capacity() int64 {
	if l.Capacity == 0 {
		return l.Count
	}
	return l.Capacity
}

func (l Limit) window() bool { return l.FixedWindow || l.StrictWindow }

// maxPeriod is the longest supported period.
const maxPeriod = 10 * 365 * 24 * time.Hour

// maxFractionalPeriod is the longest period that may have a fraction of a millisecond, so that any quotient of time.Minute is valid.
// A longer one usually comes from time.Until, and shrinks in each call.
const maxFractionalPeriod = 10 * time.Second

// maxExact is the largest integer that Lua represents exactly.
const maxExact = 1 << 53

// bucket is a limit in the script's integer form. For a token bucket, each request adds u to the debt, each
// unit of time removes n, and the debt is at most capacity. The files in lua/ describe the other kinds.
type bucket struct {
	slot, kind     string
	unit           int64 // microseconds
	n, u, capacity int64
}

// Values of bucket.kind.
const (
	kindBucket   = "b"
	kindWindow   = "w"
	kindStrict   = "s"
	kindCalendar = "c"
)

// strictTicks is the number of steps per period of a strict window. Requests expire by step, so one may count
// for up to a sixtieth of the period too long.
const strictTicks = 60

// bucket validates a limit and converts it for the script.
func (l Limit) bucket() (b bucket, err error) {
	l = l.complete()
	field := func() string { return "the limit " + l.String() } // formatted only for an error
	switch {
	case len(l.Name) > 64 || strings.ContainsFunc(l.Name, func(r rune) bool { return r < '!' || r > '~' || strings.ContainsRune(`,;"\%`, r) }):
		return b, option.Refuse("the name of a limit", option.Quote(l.Name), `must be at most 64 visible ASCII characters, excluding , ; " \ %`)
	case !l.Calendar.validDay():
		return b, option.Refuse("the billing day of "+field(), 1+l.Calendar.extraDays, "must be 1 to 31, in a limit from PerCalendarMonth")
	case l.Count < 1:
		return b, option.Refuse(field(), "without requests", "the count must be at least 1")
	case l.Period < time.Millisecond || l.Period > maxPeriod:
		return b, option.Refuse("the period of "+field(), l.Period, "must be 1ms to 87600h")
	case l.Period > maxFractionalPeriod && l.Period%time.Millisecond != 0:
		return b, option.Refuse("the period of "+field(), l.Period,
			"must be a constant in whole milliseconds; do not round the result of time.Until, but use a constant or a calendar limit such as PerCalendarDay")
	case l.Capacity < 0:
		return b, option.Refuse("the capacity of "+field(), l.Capacity, "must be at least 1, or 0 to use the count")
	case l.FixedWindow && l.StrictWindow:
		return b, option.Refuse(field(), "both a fixed and a strict window", "use Fixed or Strict")
	case l.window() && l.Capacity != 0 && l.Capacity != l.Count:
		return b, option.Refuse("the capacity of "+field(), l.Capacity, "Burst applies only to token buckets")
	}
	b.slot = l.Name
	b.kind = kindBucket
	if b.slot == "" {
		b.slot = noName
	}
	if l.Calendar.unit != "" {
		return l.calendarBucket(b.slot)
	}
	if l.StrictWindow {
		if l.Count >= maxExact {
			return b, option.Refuse(field(), "too large for exact arithmetic", "use a smaller count")
		}
		b.kind = kindStrict
		b.n = 1
		b.u = strictTicks + 1
		b.capacity = l.Count
		b.unit = (l.Period.Microseconds() + strictTicks - 1) / strictTicks
		return b, nil
	}
	// Microseconds overflow for some long periods, so fall back to milliseconds or seconds.
	for b.unit = 1; b.unit <= 1_000_000 && l.Period.Microseconds()%b.unit == 0; b.unit *= 1000 {
		ticks := l.Period.Microseconds() / b.unit
		if l.FixedWindow {
			if l.Count >= maxExact {
				break
			}
			b.kind = kindWindow
			b.n = 1
			b.u = ticks
			b.capacity = l.Count
			return b, nil
		}
		common := gcd(l.Count, ticks)
		b.n = l.Count / common
		b.u = ticks / common
		if l.capacity() < maxExact/b.u && b.n < maxExact/1000 {
			b.capacity = l.capacity() * b.u
			if float64(b.capacity)/float64(b.n)*float64(b.unit) > maxPeriod.Seconds()*1e6 {
				return b, option.Refuse("the capacity of "+field(), l.capacity(), "the bucket must refill within ten years")
			}
			return b, nil
		}
	}
	return b, option.Refuse(field(), "too large for exact arithmetic", "use a smaller or rounder count")
}

// noName is the slot of unnamed limits. It is not a valid name.
const noName = "%"

// group returns the key under which versions of a limit share their usage: the name, or the numbers of an
// unnamed limit.
func (b bucket) group() bucket {
	if b.slot == noName {
		return b
	}
	if b.kind == kindCalendar {
		return bucket{slot: b.slot, n: b.n, u: b.u}
	}
	return bucket{slot: b.slot}
}

// debtPerRequest returns the debt that one request adds.
func (b *bucket) debtPerRequest() int64 {
	if b.kind == kindBucket {
		return b.u
	}
	return 1
}

// appendTo appends the form in which the script receives and stores a limit.
func (b *bucket) appendTo(dst []byte) []byte {
	dst = append(append(dst, b.slot...), ',')
	dst = append(append(dst, b.kind...), ',')
	for _, n := range [...]int64{b.unit, b.n, b.u, b.capacity} {
		dst = append(strconv.AppendInt(dst, n, 10), ',')
	}
	return dst
}

// replyLen returns the number of reply elements for the limit.
func (b *bucket) replyLen() int {
	if b.kind == kindStrict {
		return 4
	}
	return 2
}

// state computes a limit's state from the script's reply: the debt, and the microseconds left in a window.
// For a strict window, that time refers to the oldest request, and is followed by the times until the cost
// fits and until the window is empty.
func (b *bucket) state(cost int64, reply []int64) State {
	micros := func(n int64) time.Duration { return time.Duration(n) * time.Microsecond }
	debt, left := reply[0], reply[1]
	s := State{Remaining: max(0, b.capacity-debt) / b.debtPerRequest()}
	over := debt + cost*b.debtPerRequest() - b.capacity
	switch {
	case b.kind == kindBucket:
		after := func(debt int64) time.Duration { return micros((debt + b.n - 1) / b.n * b.unit) }
		s.ResetAfter = after(debt)
		s.RetryAfter = after(max(0, over))
		if debt > 0 {
			s.MoreAfter = after(max((debt-1)%b.u+1, debt-b.capacity+b.u))
		}
	case b.kind == kindStrict:
		s.MoreAfter = micros(left)
		s.RetryAfter = micros(reply[2])
		s.ResetAfter = micros(reply[3])
	case debt > 0:
		s.ResetAfter = micros(left)
		s.MoreAfter = micros(left)
		if over > 0 {
			s.RetryAfter = micros(left)
		}
	}
	return s
}

func gcd(a, b int64) int64 {
	for b != 0 {
		a, b = b, a%b
	}
	return a
}
