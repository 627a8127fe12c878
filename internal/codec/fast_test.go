package codec

import (
	"database/sql"
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"fmt"
	"math/big"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
	"uuid"

	"pgregory.net/rapid"
)

type (
	Base    struct{ A, B int8 }
	private struct{ C string }
	Stamp   struct{ time.Time }
	textKey string
	named   *netip.Addr
	list    struct{ Next *list }

	// verbatim records the input of UnmarshalJSON.
	verbatim struct{ Text string }

	// twoWayKey has UnmarshalText for when it is a map key, and UnmarshalJSON for when it is a value.
	twoWayKey string

	// streamed has two unmarshal methods with different results, and cents only the newer one.
	streamed struct{ verbatim }
	cents    int64

	shadowing struct {
		*Base
		A string
		private
	}
)

func (v *verbatim) UnmarshalJSON(data []byte) error { v.Text = string(data); return nil }
func (k *textKey) UnmarshalText(data []byte) error  { *k = textKey("<" + string(data)); return nil }

func (k *twoWayKey) UnmarshalText([]byte) error { *k = "text"; return nil }
func (k *twoWayKey) UnmarshalJSON([]byte) error { *k = "JSON"; return nil }

func (s *streamed) UnmarshalJSONFrom(dec *jsontext.Decoder) error {
	s.Text = "streamed"
	return dec.SkipValue()
}

func (c *cents) UnmarshalJSONFrom(dec *jsontext.Decoder) error {
	var units int64
	err := jsonv2.UnmarshalDecode(dec, &units)
	*c = cents(100 * units)
	return err
}

var leafTypes = []any{
	false, int8(0), int64(0), uint8(0), uint64(0), float32(0), 0.0, "", []byte(nil), [2]byte{}, []string(nil), time.Time{}, time.Second, netip.Addr{},
	json.RawMessage(nil), json.Number(""), big.Int{}, sql.NullString{}, shadowing{}, Stamp{}, struct{ time.Time }{}, named(nil), verbatim{}, textKey(""), list{},
	streamed{}, cents(0), uuid.UUID{}, map[twoWayKey]int(nil), struct{ *private }{}, struct {
		Base `json:"A"`
	}{},
}

var literals = []string{
	`null`, `true`, `false`, `0`, `-0`, `1`, `01`, `-129`, `1.0`, `1.`, `1e3`, `0.1`, `1e39`, `9007199254740993`, `-9223372036854775808`, `9223372036854775808`,
	`-9223372036854775809`, `18446744073709551615`, `18446744073709551616`, `""`, `"1"`, `"AQI="`, `"\ud800<\u00e9"`, `"\ud83d\ude00"`, `"é\n\/\u003c and more"`, `"\x"`,
	"\"\xff\"", "\"a long line\n\"", `"2026-01-02T03:04:05.6Z"`, `"2026-01-02T3:04:05,1+05:30"`, `"::1"`, `"f81d4fae-7dec-11d0-a765-00a0c91e6bf6"`, `[]`, `[1,2]`, `[1, 2, 3]`, `[1,]`, `["a",""]`, `["a",null]`, `{}`,
	`{"a": "x", "B": 1}`, `{"B":1,"A":"x","C":"y"}`, `{"A":1,"B":2}`, `{"A":{"A":1}}`, `{"C":"y"}`, `{"String":"x","Valid":true}`, `{"Next":{"Next":null}}`, `{`, `1 1`,
}

// typeAndJSON draws a type and a document that usually fits it.
func typeAndJSON(t *rapid.T, depth int) (reflect.Type, string) {
	pick := func(from ...string) string { return rapid.SampledFrom(from).Draw(t, "text") }
	kind := rapid.IntRange(0, 6).Draw(t, "kind")
	if depth == 0 || kind == 6 {
		leaf := reflect.TypeOf(rapid.SampledFrom(leafTypes).Draw(t, "leaf"))
		fitting := slices.DeleteFunc(slices.Clone(literals), func(text string) bool { return json.Unmarshal([]byte(text), reflect.New(leaf).Interface()) != nil })
		return leaf, pick(append(fitting, pick(literals...))...)
	}
	elem, text := typeAndJSON(t, depth-1)
	switch kind {
	case 2:
		return reflect.PointerTo(elem), text
	case 3:
		return reflect.SliceOf(elem), "[" + text + pick("", ",null", ","+text) + "]"
	case 4:
		return reflect.ArrayOf(2, elem), "[" + text + pick("", ","+text, ","+text) + "]"
	case 5:
		key := reflect.TypeOf(rapid.SampledFrom([]any{"", 0, uint8(0), netip.Addr{}, textKey(""), twoWayKey("")}).Draw(t, "key"))
		return reflect.MapOf(key, elem), fmt.Sprintf("{%q:%s}", pick("1", "::1", "", "+1"), text)
	}
	field := func(name string) reflect.StructField {
		return reflect.StructField{Name: name, Type: elem, Tag: reflect.StructTag(`json:"` + pick("", "ab", "a_b,omitempty", ",omitzero", "-", "1", ",string", ",inline", ",embed", ",case:strict") + `"`)}
	}
	names := []string{"Ab", "AB", "ab", "a_b", "1", "other"}
	return reflect.StructOf([]reflect.StructField{field("Ab"), field("AB")}), fmt.Sprintf("{%q:%s,%q:%s}", pick("Ab", pick(names...)), text, pick("AB", pick(names...)), pick(text, "null"))
}

// compare checks that encoding/json agrees if the fast path accepts a document, and reports whether it does.
func compare(t rapid.TB, d *fastDecoder, data []byte) bool {
	return d != nil && d.read(data, func(got reflect.Value) {
		want := reflect.New(d.t).Interface()
		if err := json.Unmarshal(data, want); err != nil || !reflect.DeepEqual(got.Interface(), want) {
			t.Fatalf("%v from %s: got %#v, want %#v, %v", d.t, data, got.Interface(), want, err)
		}
	})
}

func TestFastDecoder_MatchesEncodingJSON(t *testing.T) {
	documents, compared := 0, 0
	rapid.Check(t, func(t *rapid.T) {
		for range 20 {
			typ, text := typeAndJSON(t, 3)
			d, damaged := compile(typ), []byte(text)
			documents++
			if compare(t, d, []byte(text)) {
				compared++
			}
			at := rapid.IntRange(0, len(text)-1).Draw(t, "offset")
			compare(t, d, damaged[:at])
			damaged[at] = rapid.SampledFrom([]byte("\"\\,:{}[]0-e. \x00\x80")).Draw(t, "byte")
			compare(t, d, damaged)
		}
	})
	if compared < documents/10 { // -short makes fewer checks
		t.Errorf("only %d of %d documents took the fast path", compared, documents)
	}
}

func TestFastDecoder_AllLeaves(t *testing.T) {
	for _, leaf := range leafTypes {
		d, inSlice := compile(reflect.TypeOf(leaf)), compile(reflect.SliceOf(reflect.TypeOf(leaf)))
		for _, text := range literals {
			compare(t, d, []byte(text))
			compare(t, inSlice, []byte("["+text+"]"))
		}
	}
}

type row struct {
	Base
	ID      uint64 `json:"id"`
	Name    string `json:"name,omitempty"`
	Price   *float64
	Labels  []string
	Blob    []byte
	Counts  map[int16][2]int32
	Parts   []sql.NullString `json:",omitzero"`
	Skipped int              `json:"-"`
}

func TestFastDecoder_AcceptsEncoderOutput(t *testing.T) {
	d := compile(reflect.TypeFor[row]())
	rapid.Check(t, func(t *rapid.T) {
		data, err := json.Marshal(rapid.Make[row]().Draw(t, "row"))
		if err != nil || !compare(t, d, data) {
			t.Fatalf("%s was left to encoding/json: %v", data, err)
		}
	})
}

func TestDecode_ValuesShareNoMemoryWithInputOrLaterValues(t *testing.T) {
	c := Default[row]()
	var rows []row
	for i := range 50 {
		data := fmt.Appendf(nil, `{"name":"n%d","Labels":["l%[1]d"]}`, i)
		r, _ := c.Decode(data)
		clear(data)
		rows = append(rows, r)
	}
	for i, r := range rows {
		if want := (row{Name: fmt.Sprint("n", i), Labels: []string{fmt.Sprint("l", i)}}); !reflect.DeepEqual(r, want) {
			t.Errorf("got %+v, want %+v", r, want)
		}
	}
}

type selfKey struct {
	n    int
	self *int
}

func (k *selfKey) UnmarshalText(text []byte) error { k.n, k.self = len(text), &k.n; return nil }

func TestDecode_MethodRetainsItsReceiver(t *testing.T) {
	keys, err := Default[map[selfKey]int]().Decode([]byte(`{"a":1,"bb":2}`))
	if err != nil || len(keys) != 2 {
		t.Fatal(keys, err)
	}
	c := Default[selfKey]()
	for _, text := range []string{"ccc", "dddd"} {
		key, _ := c.Decode([]byte(`"` + text + `"`))
		keys[key] = len(text)
	}
	for key, want := range keys {
		if *key.self != want {
			t.Errorf("got %d, want %d", *key.self, want)
		}
	}
}

func TestDecode_DeepNestingFallsBack(t *testing.T) {
	for depth, valid := range map[int]bool{2 * maxNesting: true, 20_000: false} {
		data := strings.Repeat(`{"Next":`, depth) + "null" + strings.Repeat("}", depth)
		if v, err := Default[list]().Decode([]byte(data)); (err == nil) != valid || valid && v.Next == nil {
			t.Errorf("depth %d: %v", depth, err)
		}
	}
}

func FuzzFastDecoder(f *testing.F) {
	decoders := []*fastDecoder{compile(reflect.TypeFor[row]()), compile(reflect.TypeFor[map[string][]verbatim]())}
	for _, leaf := range leafTypes {
		decoders = append(decoders, compile(reflect.TypeOf(leaf)))
	}
	for _, text := range literals {
		f.Add([]byte(text))
	}
	f.Add([]byte(`{"A":1,"B":2,"id":3,"name":"a","Price":1.5,"Labels":["b"],"Blob":"AQI=","Counts":{"-1":[1,2]},"Parts":[{"String":"c","Valid":true}]}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		for _, d := range decoders {
			compare(t, d, data)
		}
	})
}

func TestCopyString_LongStringKeepsCurrentBlock(t *testing.T) {
	s, long := scratch{expected: 4 * maxBlock}, []byte(strings.Repeat("x", maxBlock/3+1))
	s.copyString([]byte("short"), 4*maxBlock)
	first := &s.block[0]
	for range 3 { // the third does not fit
		if got := s.copyString(long, 4*maxBlock); got != string(long) {
			t.Fatalf("copyString = %q, want %q", got, long)
		}
	}
	if &s.block[0] != first {
		t.Error("a block was abandoned with a third of it unused")
	}
}
