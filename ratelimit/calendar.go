package ratelimit

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/go-nearside/nearside/internal/calendar"
	"github.com/go-nearside/nearside/internal/option"
)

// PerCalendarHour returns a quota that resets at the start of each clock hour in loc.
func PerCalendarHour(count int64, loc *time.Location) Limit {
	return Limit{Count: count, Calendar: Calendar{unit: calendar.Hour, location: loc}}.complete()
}

// PerCalendarDay returns a quota that resets at midnight in loc. The clock of the calling process
// decides which day it is.
func PerCalendarDay(count int64, loc *time.Location) Limit {
	return Limit{Count: count, Calendar: Calendar{unit: calendar.Day, location: loc}}.complete()
}

// PerCalendarMonth returns a quota that resets at the start of each month in loc.
func PerCalendarMonth(count int64, loc *time.Location) Limit {
	return Limit{Count: count, Calendar: Calendar{unit: calendar.Month, location: loc}}.complete()
}

// RenewsOn returns a monthly calendar quota that resets at the start of a billing day, from 1 to 31. In
// a month without that day, it resets on the last one. Usage does not carry over to another day.
func (l Limit) RenewsOn(day int) Limit {
	l.Calendar.extraDays = day - 1
	return l
}

// complete fills in the fields that follow from Calendar.
func (l Limit) complete() Limit {
	if l.Calendar.unit != "" {
		l.Period = nominalPeriods[l.Calendar.unit]
		l.FixedWindow = true
	}
	return l
}

var nominalPeriods = map[calendar.Unit]time.Duration{calendar.Hour: time.Hour, calendar.Day: 24 * time.Hour, calendar.Month: 31 * 24 * time.Hour}

// calendarBucket returns the parameters of the current period.
func (l Limit) calendarBucket(slot string) (bucket, error) {
	if l.Calendar.location == nil {
		return bucket{}, option.Refuse("the location of the limit "+l.String(), "nil", "must be a time zone, such as time.UTC")
	}
	if l.Count >= maxExact {
		return bucket{}, option.Refuse("the count of the limit "+l.String(), l.Count, "must be below 2^53")
	}
	now := time.Now().In(l.Calendar.location)
	start, end := l.Calendar.unit.Bounds(now)
	if l.Calendar.extraDays != 0 {
		start, end = calendar.BillingMonth(now, 1+l.Calendar.extraDays)
	}
	return bucket{slot: slot, kind: kindCalendar, unit: time.Second.Microseconds(), n: start.Unix(), u: end.Unix() - start.Unix(), capacity: l.Count}, nil
}

// Calendar is a calendar unit in a time zone. Its text form is "hour", "day" or "month" followed by
// the zone, such as "day Europe/Berlin". A month may end with a billing day: "month UTC 15". The zero
// value, "", means none.
type Calendar struct {
	unit      calendar.Unit
	location  *time.Location
	extraDays int // from the first of the month to the billing day
}

func (c Calendar) validDay() bool {
	if c.extraDays == 0 {
		return true
	}
	return c.unit == calendar.Month && c.extraDays > 0 && c.extraDays < 31
}

// MarshalText implements encoding.TextMarshaler.
func (c Calendar) MarshalText() ([]byte, error) {
	if c.unit == "" && c.extraDays == 0 {
		return nil, nil
	}
	text := fmt.Append(nil, c.unit, " ", c.location)
	if c.extraDays != 0 {
		text = fmt.Append(text, " ", 1+c.extraDays)
	}
	return text, c.UnmarshalText(text) // a fixed zone has no name that can be loaded
}

// UnmarshalText implements encoding.TextUnmarshaler.
func (c *Calendar) UnmarshalText(text []byte) error {
	if len(text) == 0 {
		*c = Calendar{}
		return nil
	}
	name, rest, _ := strings.Cut(string(text), " ")
	zone, dayText, hasDay := strings.Cut(rest, " ")
	location, err := time.LoadLocation(zone)
	parsed := Calendar{unit: calendar.Unit(name), location: location}
	if hasDay {
		day, dayErr := strconv.Atoi(dayText)
		parsed.extraDays = day - 1
		err = errors.Join(err, dayErr)
	}
	if _, known := nominalPeriods[parsed.unit]; !known || err != nil || zone == "" || !parsed.validDay() {
		return option.Refuse("Limit.Calendar", option.Quote(text),
			`must be hour, day or month and an IANA time zone, such as "day UTC", or "month UTC 15" with a billing day`)
	}
	*c = parsed
	return nil
}
