package codec_test

import (
	"reflect"
	"testing"
	"unicode/utf8"

	"github.com/go-nearside/nearside/internal/codec"
)

// FuzzDecode checks that the decoders never panic, and that a decoded value survives a round trip.
func FuzzDecode(f *testing.F) {
	for _, seed := range []string{
		"", "null", "5", "18446744073709551615", "1e999", `"\ud800"`, `{"Name":"a","Any":{"b":[1.0]}}`, `{"Children":[{"Value":1}]}`, "{} {}", "\xff",
		`{"Any":"\ufffd"}`, `[{},[[]]]`,
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		again[any](t, data)
		again[nested](t, data)
		again[looseTree](t, data)
		again[map[string]tree](t, data)
		again[plain](t, data)
		again[[]string](t, data)
		again[raw](t, data)
		again[[]byte](t, data)
		again[string](t, data)
	})
}

func again[V any](t *testing.T, data []byte) {
	c := codec.Default[V]()
	v, err := c.Decode(data)
	if err != nil {
		return
	}
	written, err := c.Append(nil, v)
	if err != nil {
		t.Fatalf("%q is decoded as %#v, which is refused: %v", data, v, err)
	}
	if got, err := c.Decode(written); err != nil || !reflect.DeepEqual(got, v) {
		t.Fatalf("%q is decoded as %#v, which comes back as %#v, %v", data, v, got, err)
	}
}

// FuzzUTF8 checks that JSON preserves a string in any position if it is UTF-8, and that Compare otherwise reports a loss.
func FuzzUTF8(f *testing.F) {
	for _, seed := range []string{"", "a", "\xff", "\ufffd", `\ufffd`, `\\ufffd`, `\` + "\xff", "\ufffd\xff", `"\ufffd"`, "\xed\xa0\x80", "\u2028<"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, s string) {
		takes(t, s, text(s))
		takes[any](t, s, s)
		takes(t, s, []string{"a", s, s})
		takes(t, s, map[string]string{s: s})
		takes(t, s, nested{Name: s, Any: s})
	})
}

func takes[V any](t *testing.T, s string, v V) {
	c := codec.Default[V]()
	written, err := c.Append(nil, v)
	if err != nil {
		t.Fatal(err)
	}
	got, err := c.Decode(written)
	lost := codec.Compare(reflect.ValueOf(&v).Elem(), reflect.ValueOf(&got).Elem(), nil).Lost
	if err != nil || reflect.DeepEqual(got, v) != utf8.ValidString(s) || (lost == nil) != utf8.ValidString(s) {
		t.Fatalf("%#v came back as %#v, %v; lost: %q", v, got, err, lost)
	}
}
