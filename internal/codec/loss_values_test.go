package codec

import (
	"database/sql"
	"encoding/json"
	"math"
	"strings"
	"testing"
	"time"
)

func lostPaths[V any](before, after V) string {
	return strings.Join(changesOf(before, after).Lost, " ")
}

// TestLosses_NumbersAreComparedByValue covers types such as GORM's JSONMap, which scan json.Number but decode float64.
func TestLosses_NumbersAreComparedByValue(t *testing.T) {
	type object = map[string]any
	for _, c := range []struct {
		before, after any
		lost          bool
	}{
		{json.Number("9007199254740993"), 9007199254740992.0, true},
		{int64(9007199254740993), 9007199254740992.0, true},
		{uint64(math.MaxUint64), float64(math.MaxUint64), true},
		{json.Number("0.12345678901234567890"), 0.12345678901234568, true},
		{json.Number("1e-999999"), 0.0, true},
		{json.Number("-1"), 1.0, true},
		{json.Number("15"), 150.0, true},
		{json.Number("0.015E+2"), 1.5, false},
		{json.Number("7"), "7", true},
		{1.5, int64(1), true},
		{[]int64{9007199254740993}, []any{9007199254740992.0}, true},
		{json.Number("0"), 0.0, false},
		{json.Number("-0.0"), 0.0, false},
		{json.Number("0.1"), 0.1, false},
		{json.Number("1.50e3"), 1500.0, false},
		{json.Number("9007199254740992"), 9007199254740992.0, false},
		{float32(0.1), json.Number("0.1"), false},
		{float32(0.1), float64(float32(0.1)), false},
		{int64(7), int8(7), false},
	} {
		for _, nest := range []func(any) any{
			func(v any) any { return v },
			func(v any) any { return []any{v} },
			func(v any) any { return object{"inner": v} },
		} {
			if got := lostPaths(object{"n": nest(c.before)}, object{"n": nest(c.after)}); (got != "") != c.lost {
				t.Errorf("%#v became %#v: reported %q", nest(c.before), nest(c.after), got)
			}
		}
	}
}

// deletedAt has its own JSON encoding, like the type of GORM.
type deletedAt sql.NullTime

func (*deletedAt) UnmarshalJSON([]byte) error { return nil }

func TestLosses_ChangedOffset(t *testing.T) {
	type date time.Time
	type row struct {
		At      time.Time
		Pointer *time.Time
		Null    sql.NullTime
		Deleted deletedAt
		Date    date
		Any     any
	}
	rowAt := func(at time.Time) row {
		return row{at, &at, sql.NullTime{Time: at, Valid: true}, deletedAt{Time: at, Valid: true}, date(at), at}
	}
	tokyo := time.Date(2026, 1, 2, 15, 34, 0, 0, time.FixedZone("JST", 9*60*60))
	if got, want := lostPaths(rowAt(tokyo), rowAt(tokyo.UTC())), ".At .Pointer .Null.Time .Deleted.Time .Date .Any"; got != want {
		t.Errorf("reported %q, want %q", got, want)
	}
	if got := lostPaths[any]([]time.Time{tokyo}, []any{tokyo.UTC()}); got != WholeValue {
		t.Errorf("a list in an interface: reported %q", got)
	}
	unnamed := tokyo.In(time.FixedZone("", 9*60*60))
	if got := lostPaths(struct{ At time.Time }{tokyo}, struct{ At time.Time }{unnamed}); got != "" {
		t.Errorf("the name of the zone: reported %q", got)
	}
}

// jsonMap decodes like GORM's datatypes.JSONMap, without json.Number.
type jsonMap map[string]any

func (m *jsonMap) UnmarshalJSON(data []byte) error { return json.Unmarshal(data, (*map[string]any)(m)) }

func TestLosses_MapWithItsOwnDecoder(t *testing.T) {
	for number, want := range map[json.Number]string{"9007199254740993": "[]", "0": "", "19.90": ""} {
		if got := after(t, jsonMap{"n": number}); got != want {
			t.Errorf("%s: reported %q, want %q", number, got, want)
		}
	}
}
