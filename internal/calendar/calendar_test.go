package calendar

import (
	"testing"
	"time"
	_ "time/tzdata"
)

func TestBounds_PartitionTheYear(t *testing.T) {
	for _, zone := range []string{"UTC", "Europe/Berlin", "America/Santiago", "America/Havana", "Asia/Beirut", "Asia/Kathmandu"} {
		loc, err := time.LoadLocation(zone)
		if err != nil {
			t.Fatal(err)
		}
		for unit, want := range map[Unit]int{Hour: 366 * 24, Day: 366, Month: 12} {
			periods := 0
			for at := time.Date(2024, 1, 1, 0, 0, 0, 0, loc); at.Year() == 2024; periods++ {
				start, end := unit.Bounds(at)
				if last, _ := unit.Bounds(end.Add(-1)); !start.Equal(at) || !last.Equal(at) {
					t.Fatalf("%s: the %s at %v is %v to %v", zone, unit, at, start, end)
				}
				at = end
			}
			if periods != want {
				t.Errorf("%s: %d periods of a %s, want %d", zone, periods, unit, want)
			}
		}
	}
}

func TestBounds_OffsetChangesWithinAnHour(t *testing.T) {
	for _, zone := range []string{"Pacific/Chatham", "Australia/Lord_Howe"} {
		loc, err := time.LoadLocation(zone)
		if err != nil {
			t.Fatal(err)
		}
		for at := time.Date(2026, 1, 1, 0, 0, 0, 0, loc); at.Year() == 2026; {
			start, end := Hour.Bounds(at)
			if !start.Equal(at) || end.Add(-1).Hour() != at.Hour() {
				t.Fatalf("%s: the hour at %v is %v to %v", zone, at, start, end)
			}
			at = end
		}
	}
}

func TestBillingMonth_PartitionsTheYear(t *testing.T) {
	for _, zone := range []string{"UTC", "America/Santiago", "America/Havana"} {
		loc, err := time.LoadLocation(zone)
		if err != nil {
			t.Fatal(err)
		}
		for day := 1; day <= 31; day++ {
			at := time.Date(2024, 1, day, 0, 0, 0, 0, loc)
			for _, length := range []int{31, 29, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31} {
				start, end := BillingMonth(at, day)
				if last, _ := BillingMonth(end.Add(-1), day); !start.Equal(at) || !last.Equal(at) || start.Day() != min(day, length) {
					t.Fatalf("%s, day %d: the month at %v is %v to %v", zone, day, at, start, end)
				}
				at = end
			}
		}
	}
}
