package codec

import (
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

var timeType = reflect.TypeFor[time.Time]()

// timeAt returns the address of a time.Time, or of a type that is defined as that.
func timeAt(v reflect.Value) *time.Time { return (*time.Time)(v.Addr().UnsafePointer()) }

func timeOf(v reflect.Value) time.Time { return *timeAt(addressable(v)) }

// zoneLabel identifies the rules of a time's location, for a note. It is empty for UTC under any name.
func zoneLabel(t time.Time) string {
	if t.Location() == time.UTC {
		return ""
	}
	abbreviation, offset := t.Zone()
	start, end := t.ZoneBounds()
	switch {
	case abbreviation == "UTC" && offset == 0 && end.IsZero():
		return ""
	case start.IsZero() && end.IsZero():
		return labelFixedZone + strconv.Itoa(offset) + " " + abbreviation
	case t.Location() == time.Local && time.Local.String() == unnamedLocal:
		return labelLocation + localRules()
	}
	return labelLocation + t.Location().String()
}

// unnamedLocal is the name of a zone that comes from /etc/localtime, which differs between machines.
const unnamedLocal = "Local"

var localRules = sync.OnceValue(func() string { return rulesOf(time.Local) })

// rulesOf identifies a location by its transitions from 1970 to 2036.
func rulesOf(location *time.Location) string {
	var hash positionHash
	previous := 0
	for t := time.Unix(0, 0).In(location); !t.IsZero() && t.Year() < 2037; {
		_, offset := t.Zone()
		if offset != previous { // in compact tzdata, a zone also ends with each year
			hash = hash.step(uint64(t.Unix())).step(uint64(offset))
		}
		previous = offset

		_, end := t.ZoneBounds()
		if !end.IsZero() && !end.After(t) { // as on the last day of a leap year in that form
			end = t.Add(24 * time.Hour)
		}
		t = end
	}
	return "@" + strconv.FormatUint(uint64(hash), 36)
}

// KnowsLocations reports whether this process has the location of each time in an encoding of the default codec. Otherwise such a time is
// decoded with a fixed offset.
func KnowsLocations(data []byte) bool {
	_, all := cutNotes(data)
	return !slices.ContainsFunc(all, func(n note) bool {
		name, named := strings.CutPrefix(n.label, labelLocation)
		return named && locationNamed(name) == nil
	})
}

// sameTime reports whether two times are the same instant under the same rules. It ignores their monotonic clock readings.
func sameTime(a, b time.Time) bool {
	if !a.Equal(b) {
		return false
	}
	if a.Location() == b.Location() || a.IsZero() {
		return true
	}
	return !changesOffset(a, b) && zoneLabel(a) == zoneLabel(b)
}

// changesOffset reports whether two times are the same instant with different offsets from UTC, so that they have
// different clock times, and possibly different dates.
func changesOffset(a, b time.Time) bool {
	_, offsetA := a.Zone()
	_, offsetB := b.Zone()
	return offsetA != offsetB && a.Equal(b) && !a.IsZero()
}

// inZone returns a decoded time in the zone with a label. It reports false if that zone is unknown or has another offset.
func inZone(t time.Time, label string) (_ time.Time, fits bool) {
	_, written := t.Zone()
	if abbreviation, fixed := strings.CutPrefix(label, labelFixedZone+strconv.Itoa(written)+" "); fixed {
		return t.In(time.FixedZone(abbreviation, written)), true
	}
	name, named := strings.CutPrefix(label, labelLocation)
	if !named {
		return t, false
	}
	location := locationNamed(name)
	if location == nil {
		return t, false
	}
	t = t.In(location)
	_, offset := t.Zone()
	seconds := offset % 60 // JSON omits them, which moves the instant; zones had such offsets before standard time
	return t.Add(-time.Duration(seconds) * time.Second), offset-seconds == written
}

var locations sync.Map // a name to the result of locationNamed

// locationNamed returns nil if this machine lacks the location.
func locationNamed(name string) *time.Location {
	if name == time.Local.String() || name == localRules() {
		return time.Local
	}
	known, ok := locations.Load(name)
	if !ok {
		location, _ := time.LoadLocation(name)
		known, _ = locations.LoadOrStore(strings.Clone(name), location)
	}
	return known.(*time.Location)
}
