package codec

import (
	"database/sql"
	"encoding/json"
	"errors"
	"net/netip"
	"reflect"
	"strings"
	"testing"
	"time"
	_ "time/tzdata"
)

func location(t *testing.T, name string) *time.Location {
	t.Helper()
	l, err := time.LoadLocation(name)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// decoded returns a value after a round trip, and the paths that have changed. encoding/json must accept the data too.
func decoded[V any](t *testing.T, v V) (V, string) {
	t.Helper()
	data, err := Default[V]().Append(nil, v)
	got, decodeErr := Default[V]().Decode(data)
	if err := errors.Join(err, decodeErr, json.Unmarshal(data, new(V))); err != nil {
		t.Fatal(err)
	}
	return got, strings.Join(changesOf(v, got).All, " ")
}

// In winter, London has the offset of UTC. Before 1883, that of New York had seconds.
func TestNotes_RestoreTheLocationOfATime(t *testing.T) {
	type row struct {
		At    time.Time
		UTC   time.Time
		Null  []sql.NullTime
		ByKey map[string]struct{ At *time.Time }
	}
	zones := []*time.Location{time.UTC, time.Local, time.FixedZone("JST", 9*60*60), time.FixedZone("", 0)}
	for _, name := range []string{"America/New_York", "Europe/London", "Asia/Kolkata", "Africa/Abidjan"} {
		zones = append(zones, location(t, name))
	}
	for _, zone := range zones {
		for _, instant := range []time.Time{time.Now(), time.Unix(1767225600, 1), time.Unix(1782864000, 0), time.Unix(-4e9, 0)} {
			at := instant.In(zone)
			got, changed := decoded(t, row{at, at.UTC(), []sql.NullTime{{}, {Time: at, Valid: true}}, map[string]struct{ At *time.Time }{"k": {&at}}})
			if changed != "" || got.UTC.Location() != time.UTC {
				t.Errorf("%v: %q changed, and UTC became %v", at, changed, got.UTC.Location())
			}
			for _, back := range []time.Time{got.At, got.Null[1].Time, *got.ByKey["k"].At} {
				if want := at.Round(0).AddDate(0, 6, 0).String(); back.AddDate(0, 6, 0).String() != want {
					t.Errorf("half a year after %v is %v, want %s", at, back.AddDate(0, 6, 0), want)
				}
			}
		}
	}
}

func TestCompare_ReportsALocationThatNoNoteRestores(t *testing.T) {
	now := time.Unix(1767225600, 0)
	sameOffset := []time.Time{now.In(location(t, "Europe/Paris")), now.In(location(t, "Africa/Lagos"))}
	if _, changed := decoded(t, sameOffset); changed != "[]" || after(t, sameOffset) != "" {
		t.Errorf("changed %q and lost %q, want a harmless change", changed, after(t, sameOffset))
	}
	if _, changed := decoded(t, []time.Time{sameOffset[0], now.In(location(t, "Asia/Tokyo")), now.In(time.FixedZone("", 7200)), now.UTC()}); changed != "" {
		t.Errorf("zones with different offsets: %q changed", changed)
	}
}

func TestNotes_RestoreFloatsWithoutRoundingOtherNumbers(t *testing.T) {
	floats := map[string]any{"whole": 19.0, "in": []any{0.1, "text"}}
	if got, _ := decoded(t, floats); !reflect.DeepEqual(got, floats) {
		t.Errorf("got %#v", got)
	}
	for _, id := range []any{int64(1<<53 + 1), json.Number("9007199254740993"), []int64{1<<53 + 1}, map[string]int64{"id": 1<<53 + 1}, new(int64(1<<53 + 1))} {
		if lost := after(t, []any{0.5, id}); lost != "" {
			t.Errorf("%T: lost %q", id, lost)
		}
	}
	mixed := map[string]any{"user": 2, "score": 2.0, "in": []any{2, 2.0, 1e21}}
	two := json.Number("2")
	if got, _ := decoded(t, mixed); !reflect.DeepEqual(got, map[string]any{"user": two, "score": 2.0, "in": []any{two, 2.0, 1e21}}) {
		t.Errorf("got %#v", got)
	}
	if got, _ := Default[any]().Decode([]byte("1.5")); got != json.Number("1.5") {
		t.Errorf("a value without notes became %#v", got)
	}
}

func TestNotes_RestoreRawJSONFromADatabase(t *testing.T) {
	type row struct {
		Absent, Null, Compact json.RawMessage
		Column                []json.RawMessage
	}
	want := row{Null: []byte("null"), Compact: []byte(`{"a":"b c","d":1}`)}
	want.Column = []json.RawMessage{[]byte(`{"a": [1, {}, []], "b": "<x>, & \\u003c\n"}`), nil, []byte("{}"), []byte(`"a & b"`)}
	if got, changed := decoded(t, want); changed != "" || !reflect.DeepEqual(got, want) {
		t.Errorf("got %q, and %q changed", got, changed)
	}
}

// cents has its methods on the pointer, so encoding/json calls them only for a value with an address.
type cents int64

func (c *cents) MarshalJSON() ([]byte, error) { return json.Marshal(float64(*c) / 100) }

func (c *cents) UnmarshalJSON(data []byte) error {
	var units float64
	err := json.Unmarshal(data, &units)
	*c = cents(units*100 + 0.5)
	return err
}

func TestJSON_CallsTheMethodsOfPointerReceivers(t *testing.T) {
	if got, _ := decoded(t, struct{ Price [1]cents }{[1]cents{1234}}); got.Price[0] != 1234 {
		t.Errorf("got %d", got.Price[0])
	}
	if lost := after(t, map[string]cents{"price": 1234}); lost != "[]" { // the value of a map has no address
		t.Errorf("lost %q", lost)
	}
	if lost := after(t, optional[map[string]cents]{&map[string]cents{"price": 1234}}); lost != WholeValue {
		t.Errorf("in a type with its own encoding: lost %q", lost)
	}
}

func TestJSON_ReadsAKeyThatOnlyGo126WroteOrFails(t *testing.T) {
	type row struct {
		Name  string `json:"ชื่อ"`
		Price int    `json:"€"`
		Other *struct{ Price int }
		Twin  *struct {
			Name string `json:"नाम"`
		}
		Inner struct{ X int } `json:",embed"`
	}
	for data, want := range map[string]error{
		`{"Name":"a","Price":1}`:                     nil,
		`{"ชื่อ":"a","€":1,"Other":{"Price":2}}`:     nil,
		`{"Name":"a","Price":1,"Other":{"Price":2}}`: errFormerKey,
		`{"Name":"a","Twin":{"Name":"b"}}`:           errFormerKey,
		`{"Inner":{"X":1}}`:                          errFormerKey,
	} {
		got, err := Default[row]().Decode([]byte(data))
		if err != want || err == nil && (got.Name != "a" || got.Price != 1) {
			t.Errorf("%s: got %+v, %v, want %v", data, got, err, want)
		}
	}
}

// stamp is stored in whole seconds, which v0.7.0 has accepted without a report.
type stamp time.Time

func (s stamp) MarshalJSON() ([]byte, error) { return json.Marshal(time.Time(s).Unix()) }

func (s *stamp) UnmarshalJSON(data []byte) error {
	var seconds int64
	err := json.Unmarshal(data, &seconds)
	*s = stamp(time.Unix(seconds, 0))
	return err
}

func TestCompare_TimeThatItsOwnEncodingRoundsIsNoLoss(t *testing.T) {
	v := stamp(time.Unix(1e9, 1))
	if _, changed := decoded(t, v); changed != WholeValue || after(t, v) != "" {
		t.Errorf("changed %q and lost %q, want a harmless change", changed, after(t, v))
	}
}

func TestStructure_DependsOnFieldsButNotOnNamesOfTypes(t *testing.T) {
	type (
		item    struct{ ID int }
		product struct{ ID int }
		order   struct{ ID int64 }
		tree    struct{ Children []*tree }
		forest  struct{ Children []*forest }
	)
	of := func(v any) uint32 { return Structure(reflect.TypeOf(v), "", nil) }
	if of([]item{}) != of([]product{}) || of(item{}) != of(&product{}) || of(tree{}) != of(forest{}) {
		t.Error("a name has changed the structure")
	}
	seen := map[uint32]any{}
	for _, v := range []any{
		item{}, order{}, tree{}, []item{}, struct{ ID *int }{}, struct{ Key int }{}, struct{ ID, Banned int }{}, struct{ ID cents }{},
		struct {
			ID int `json:"id"`
		}{},
		struct {
			A item
			B order
			C item
		}{},
		struct {
			A item
			B order
			C order
		}{},
	} {
		if other, again := seen[of(v)]; again {
			t.Errorf("%T and %T have the same structure", v, other)
		}
		seen[of(v)] = v
	}
}

// Whole floats and integers have the same JSON, so only their positions tell them apart.
func TestNotes_RestoreAnyNumberOfFloatsBesideIntegers(t *testing.T) {
	type value struct {
		Rows [][]any
		ByID map[int]any
	}
	build := func(integer any) value {
		v := value{Rows: make([][]any, 300), ByID: map[int]any{1: integer, 2: 1.0}}
		for i := range v.Rows {
			for j := range 100 {
				v.Rows[i] = append(v.Rows[i], []any{integer, 1.0, 1.0}[(i+j)%3])
			}
		}
		return v
	}
	if got, _ := decoded(t, build(1)); !reflect.DeepEqual(got, build(json.Number("1"))) {
		t.Error("a number has another type")
	}
}

// Havana has the offsets of New York in January and July, but changes between them at other times.
func TestRulesOf_TellsZonesApartWithoutTheirNames(t *testing.T) {
	names := map[string]string{}
	for _, name := range []string{"UTC", "America/New_York", "America/Havana", "Europe/London", "Africa/Lagos", "Europe/Paris", "Asia/Tokyo"} {
		rules := rulesOf(location(t, name))
		if other, again := names[rules]; again || rules != rulesOf(location(t, name)) {
			t.Errorf("%s has the rules of %q, or no stable ones", name, other)
		}
		names[rules] = name
	}
	if locationNamed(rulesOf(time.Local)) != time.Local || locationNamed(rulesOf(time.FixedZone("", 7))) != nil {
		t.Error("only the rules of this process must name its zone")
	}
}

// Compact tzdata has a rule in place of the recent transitions. This file has only that.
func TestRulesOf_EndsForAZoneWithOnlyARule(t *testing.T) {
	const header = "TZif2" + "\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00"
	counts := func(transitions string) string {
		return strings.Repeat("\x00", 15) + transitions + "\x00\x00\x00\x01\x00\x00\x00\x04"
	}
	const zone, transition = "\x00\x00\x00\x00\x00\x00GMT\x00", "\xff\xff\xff\xff\x00\x00\x00\x00\x00"
	rules := map[string]bool{}
	for _, rule := range []string{"GMT0BST,M3.5.0/1,M10.5.0", "GMT0BST,M3.5.0/2,M10.5.0"} {
		data := header + counts("\x00") + zone + header + counts("\x01") + transition + zone + "\n" + rule + "\n"
		l, err := time.LoadLocationFromTZData("Local", []byte(data))
		if err != nil {
			t.Fatal(err)
		}
		rules[rulesOf(l)] = true
	}
	if len(rules) != 2 {
		t.Error("zones that change at different hours have the same rules")
	}
}

// Finding the position of a value must not follow its key, which can lead to a cycle.
func TestWalk_DoesNotFollowTheKeyOfAMap(t *testing.T) {
	type owner struct{ attributes map[string]any }
	key := &owner{map[string]any{}}
	key.attributes["self"] = key.attributes
	v := map[*owner]any{key: 1.5}
	if err := CheckAcyclic(reflect.ValueOf(v), "msgpack"); err != nil {
		t.Error(err)
	}
	if _, err := Default[map[*owner]any]().Append(nil, v); err == nil {
		t.Error("JSON has accepted a pointer as a key")
	}

	a, b := netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("192.0.2.2")
	if got, _ := decoded(t, map[netip.Addr]any{a: 1, b: 1.0}); got[a] != json.Number("1") || got[b] != 1.0 {
		t.Errorf("got %#v", got)
	}
}
