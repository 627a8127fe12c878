package lock

import (
	"time"

	"github.com/go-nearside/nearside/internal/calendar"
)

// Period identifies one run of a job for [Locker.OncePer]. Use [Hour], [Day] or [Month], or supply
// your own key, such as Period{Key: "batch-17"}.
type Period struct {
	// Key is the identity of the period, of up to 4096 bytes.
	Key string
	// Start and the exclusive End are optional. Completion is remembered for 35 days after End or
	// after the run, whichever is later.
	Start, End time.Time
}

// Hour returns the clock hour that contains t in t's location. The hour that repeats when daylight
// saving time ends is two periods.
func Hour(t time.Time) Period { return periodOf(calendar.Hour, t, "2006-01-02T15Z07:00") }

// Day returns the calendar day that contains t in t's location.
func Day(t time.Time) Period { return periodOf(calendar.Day, t, time.DateOnly) }

// Month returns the calendar month that contains t in t's location.
func Month(t time.Time) Period { return periodOf(calendar.Month, t, "2006-01") }

// Previous returns the period before one from [Hour], [Day] or [Month]. A job that reports on a completed
// month uses Month(now).Previous(), because now.AddDate(0, -1, 0) on March 31 is still in March.
//
// For a period with your own key it returns the zero Period, which OncePer rejects.
func (p Period) Previous() Period {
	for _, containing := range []func(time.Time) Period{Hour, Day, Month} {
		if containing(p.Start).Key == p.Key {
			return containing(p.Start.Add(-time.Nanosecond))
		}
	}
	return Period{}
}

func periodOf(unit calendar.Unit, t time.Time, layout string) Period {
	start, end := unit.Bounds(t)
	return Period{t.Format(layout), start, end}
}
