package codec

import (
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"reflect"
	"testing"
	"unicode/utf8"
)

// hiddenText encodes its unexported text as a JSON string.
type hiddenText struct{ text []byte }

func (q hiddenText) MarshalJSON() ([]byte, error) { return json.Marshal(string(q.text)) }

func (q *hiddenText) UnmarshalJSON(data []byte) error {
	var text string
	err := json.Unmarshal(data, &text)
	q.text = []byte(text)
	return err
}

// optional stores the value behind an unexported pointer.
type optional[T any] struct{ value *T }

func (o optional[T]) MarshalJSON() ([]byte, error)     { return json.Marshal(o.value) }
func (o *optional[T]) UnmarshalJSON(data []byte) error { return json.Unmarshal(data, &o.value) }

// tokens has only the methods of encoding/json/v2.
type tokens struct{ text string }

func (s tokens) MarshalJSONTo(enc *jsontext.Encoder) error { return jsonv2.MarshalEncode(enc, s.text) }
func (s *tokens) UnmarshalJSONFrom(dec *jsontext.Decoder) error {
	return jsonv2.UnmarshalDecode(dec, &s.text)
}

// JSON replaces invalid UTF-8 with U+FFFD, which valid text can contain too. That is a loss even in a type with its own encoding.
func TestCompare_TellsReplacedTextFromTheReplacementCharacter(t *testing.T) {
	type note struct{ Text string }
	type label string
	for _, text := range []string{"a\ufffd", `\ufffd`, "a\xff", "\ufffd\xff", "\xed\xa0\x80"} {
		shared := &note{text}
		for i, lost := range []string{
			after(t, label(text)),
			after(t, []*note{shared, shared}),
			after(t, map[string]int{text: 0}),
			after(t, []any{text}),
			after(t, []any{label(text)}),
			after(t, []any{[]string{text}}),
			after(t, []any{map[string]int{text: 1}}),
			after(t, hiddenText{[]byte(text)}),
			after(t, tokens{text}),
			after(t, optional[string]{&text}),
			after(t, optional[[]note]{&[]note{{"b"}, {text}}}),
			after(t, optional[map[string]int]{&map[string]int{text: 0}}),
			after(t, optional[map[int]string]{&map[int]string{1: text}}),
			after(t, optional[any]{new(any(map[string]any{"a": text}))}),
		} {
			if (lost == "") != utf8.ValidString(text) {
				t.Errorf("value %d with %q: lost %q", i, text, lost)
			}
		}
	}
}

func TestUnsupportedByJSON_ReportsInterfaceKeys(t *testing.T) {
	if path := UnsupportedByJSON(reflect.TypeFor[struct{ Counts map[any]int }]()); path != ".Counts" {
		t.Errorf("got %q, want .Counts", path)
	}
}

func TestJSON_SupportsTypesWithTokenMethods(t *testing.T) {
	type shape struct {
		tokens
		Area func() float64
	}
	if path := UnsupportedByJSON(reflect.TypeFor[shape]()); path != "" {
		t.Errorf("%s is reported, although the type encodes itself", path)
	}
}
