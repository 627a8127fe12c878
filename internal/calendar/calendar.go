// Package calendar computes calendar periods in a time zone, across daylight saving changes.
package calendar

import "time"

// Unit is the length of a period.
type Unit string

// The units.
const (
	Hour  Unit = "hour"
	Day   Unit = "day"
	Month Unit = "month"
)

// Bounds returns the period that contains t, in t's location. The end is exclusive.
func (u Unit) Bounds(t time.Time) (start, end time.Time) {
	year, month, day := t.Date()
	switch u {
	case Day:
		return startOfDay(year, month, day, t.Location()), startOfDay(year, month, day+1, t.Location())
	case Month:
		return startOfDay(year, month, 1, t.Location()), startOfDay(year, month+1, 1, t.Location())
	}
	// time.Date would be ambiguous for the repeated hour.
	start = t.Truncate(time.Second).Add(-time.Duration(t.Minute()*60+t.Second()) * time.Second)
	end = start.Add(time.Hour)
	_, offset := t.Zone()
	zoneStart, zoneEnd := t.ZoneBounds() // some zones change their offset within an hour
	if _, before := start.Zone(); before != offset {
		start = zoneStart
	}
	if _, after := end.Add(-1).Zone(); after != offset {
		end = zoneEnd
	}
	return start, end
}

// BillingMonth returns the month that contains t if months start on the given day. A month without that day starts
// on its last.
func BillingMonth(t time.Time, day int) (start, end time.Time) {
	year, month, _ := t.Date()
	startOf := func(month time.Month) time.Time {
		last := time.Date(year, month+1, 0, 0, 0, 0, 0, time.UTC).Day()
		return startOfDay(year, month, min(day, last), t.Location())
	}
	if t.Before(startOf(month)) {
		month--
	}
	return startOf(month), startOf(month + 1)
}

// startOfDay returns the first instant of a day. Some zones skip or repeat midnight.
func startOfDay(year int, month time.Month, day int, loc *time.Location) time.Time {
	t := time.Date(year, month, day, 0, 0, 0, 0, loc)
	if t.Hour() == 23 {
		return t.Add(time.Hour)
	}
	if earlier := t.Add(-time.Hour); earlier.Day() == t.Day() {
		return earlier
	}
	return t
}
