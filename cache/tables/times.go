package tables

import (
	"reflect"
	"sync"
	"time"
)

// The cache compares keys with ==, which tells equal times apart by their monotonic readings and by the addresses of their zones.

// withCanonicalTimes returns an argument that == finds equal to every other with the same instants and zones.
func withCanonicalTimes(argument reflect.Value) any {
	copied := reflect.New(argument.Type()).Elem()
	copied.Set(argument)
	setCanonicalTimes(copied)
	return copied.Interface()
}

func setCanonicalTimes(v reflect.Value) {
	switch {
	case v.Type() == timeType:
		t, _ := reflect.TypeAssert[time.Time](v)
		v.Set(reflect.ValueOf(t.In(canonicalZone(t))))
	case v.Kind() == reflect.Struct:
		for i := range v.NumField() {
			setCanonicalTimes(v.Field(i))
		}
	case v.Kind() == reflect.Array:
		for i := range v.Len() {
			setCanonicalTimes(v.Index(i))
		}
	}
}

func hasTime(t reflect.Type) bool {
	switch {
	case t == timeType:
		return true
	case t.Kind() == reflect.Array:
		return hasTime(t.Elem())
	case t.Kind() != reflect.Struct:
		return false
	}
	for field := range t.Fields() {
		if hasTime(field.Type) {
			return true
		}
	}
	return false
}

type zoneID struct {
	name   string
	offset int
	fixed  bool
}

// maxZones bounds the zones, whose offsets may come from requests.
const maxZones = 4096

var zones = struct {
	sync.Mutex
	byID map[zoneID]*time.Location
}{byID: map[zoneID]*time.Location{}}

// canonicalZone returns the first zone that was seen with the name and the offset of t's.
func canonicalZone(t time.Time) *time.Location {
	zone := t.Location()
	if zone == time.UTC || zone == time.Local {
		return zone
	}
	_, offset := t.Zone()
	start, end := t.ZoneBounds()
	id := zoneID{name: zone.String(), offset: offset, fixed: start.IsZero() && end.IsZero()}

	zones.Lock()
	defer zones.Unlock()
	if known := zones.byID[id]; known != nil {
		return known
	}
	if len(zones.byID) == maxZones {
		clear(zones.byID)
	}
	zones.byID[id] = zone
	return zone
}
