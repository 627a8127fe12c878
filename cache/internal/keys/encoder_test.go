package keys

import (
	"encoding"
	"errors"
	"fmt"
	"math"
	"net/netip"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cespare/xxhash/v2"
	"pgregory.net/rapid"

	"github.com/go-nearside/nearside/internal/option"
)

func keysOf[K comparable](t interface{ Fatal(...any) }, namespace, name string) *Encoder[K] {
	k, err := New[K](namespace, name, nil)
	if err != nil {
		t.Fatal(err)
	}
	return k
}

// keyPlace holds the parts of a physical key.
type keyPlace struct{ namespace, name, key string }

func (p keyPlace) physical(t *rapid.T) string {
	physical, _, err := keysOf[string](t, p.namespace, p.name).Physical(p.key)
	if err != nil {
		t.Fatal(err)
	}
	return physical
}

// keyParts draws arbitrary strings, with a bias toward the separators of a physical key.
var keyParts = rapid.OneOf(
	rapid.Map(rapid.SliceOfN(rapid.SampledFrom([]string{
		":", "::", ":c:", "c", "%", "%%", "%3A", "%3a", "%25", "%253A", "{", "}", "{}", "%7B", "%7D", "a", "user", "42", "\x00", "\xff", "é", " ",
	}), 0, 5), func(parts []string) string { return strings.Join(parts, "") }),
	rapid.Map(rapid.SliceOfN(rapid.Byte(), 0, 12), func(b []byte) string { return string(b) }),
	rapid.String(),
)

// keyAliasOf draws a string that is often s, or an escaped or unescaped form of it.
func keyAliasOf(t *rapid.T, s string) string {
	switch rapid.IntRange(0, 4).Draw(t, "alias") {
	case 0:
		return strings.NewReplacer("%", "%25", ":", "%3A", "{", "%7B", "}", "%7D").Replace(s)
	case 1:
		return strings.NewReplacer(":", "%3A", "{", "%7B", "}", "%7D").Replace(s)
	case 2:
		return strings.NewReplacer("%25", "%", "%3A", ":", "%7B", "{", "%7D", "}").Replace(s)
	case 3:
		return keyParts.Draw(t, "fresh")
	}
	return s
}

// keyRecutOf splits the concatenation of the three parts at other positions.
func keyRecutOf(t *rapid.T, p keyPlace) keyPlace {
	text := p.namespace + ":c:" + p.name + ":" + p.key
	var readings []keyPlace
	for i := range text {
		namespace, rest, ok := strings.Cut(text[i:], ":c:")
		namespace = text[:i] + namespace
		for j := 0; ok && j < len(rest); j++ {
			if rest[j] == ':' && j+1 < len(rest) {
				readings = append(readings, keyPlace{namespace, rest[:j], rest[j+1:]})
			}
		}
	}
	if len(readings) == 0 {
		return p
	}
	return rapid.SampledFrom(readings).Draw(t, "reading")
}

func TestPhysical_KeysNeverCollide(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		a := keyPlace{keyParts.Draw(t, "namespace"), keyParts.Draw(t, "name"), keyParts.Draw(t, "key")}
		var b keyPlace
		if rapid.Bool().Draw(t, "recut") {
			b = keyRecutOf(t, a)
		} else {
			b = keyPlace{keyAliasOf(t, a.namespace), keyAliasOf(t, a.name), keyAliasOf(t, a.key)}
		}
		if a.key == "" || b.key == "" {
			return // refused
		}
		if got := a.physical(t) == b.physical(t); got != (a == b) {
			t.Fatalf("%q gives %q\n%q gives %q", a, a.physical(t), b, b.physical(t))
		}
		hash := func(p keyPlace) uint64 {
			h, ok := keysOf[string](t, p.namespace, p.name).Hash(p.key)
			if !ok {
				t.Fatalf("%q has no hash", p)
			}
			return h
		}
		if got := hash(a) == hash(b); got != (a == b) {
			t.Fatalf("%q and %q have the hashes %x and %x", a, b, hash(a), hash(b))
		}
	})
}

func TestPhysical_NamesCannotFormAHashTag(t *testing.T) {
	k := keysOf[string](t, "{n}", "{u:s}er%")
	if physical, _, err := k.Physical("k"); physical != "%7Bn%7D:c:%7Bu%3As%7Der%25:k" || err != nil {
		t.Errorf("got %q, %v", physical, err)
	}
}

type (
	keyInt    int
	keyInt8   int8
	keyUint16 uint16
	keyUint64 uint64
	keyString string
	keyMoney  int64  // its text is not its number
	keyUpper  string // its text is not its bytes
	keyBroken string
	keyStamp  struct{ at int64 }
)

func (k keyMoney) MarshalText() ([]byte, error) {
	return []byte(fmt.Sprintf("%d.%02d", k/100, k%100)), nil
}
func (k keyUpper) MarshalText() ([]byte, error) { return []byte(strings.ToUpper(string(k))), nil }
func (k keyStamp) MarshalText() ([]byte, error) { return []byte(strconv.FormatInt(k.at, 36)), nil }

var errKeyBroken = errors.New("broken")

func (k keyBroken) MarshalText() ([]byte, error) { return []byte("half"), errKeyBroken }

// keyEncodes checks that a key is encoded as the text, and that its hash is that of the text.
func keyEncodes[K comparable](t interface {
	Fatal(...any)
	Fatalf(string, ...any)
}, key K, text string) {
	k := keysOf[K](t, "ns", "name")
	if physical, _, err := k.Physical(key); physical != "ns:c:name:"+text || err != nil {
		t.Fatalf("%T %v: the physical key is %q, %v; want one that ends in %q", key, key, physical, err, text)
	}
	want := k.mix(xxhash.Sum64String(text))
	for range 2 { // the second iteration reuses a buffer
		if got, ok := k.Hash(key); !ok || got != want {
			t.Fatalf("%T %v: the hash is %x, %v; want %x", key, key, got, ok, want)
		}
	}
}

func keyIntegersEncode[K interface {
	~int | ~int8 | ~int16 | ~int32 | ~int64 | ~uint | ~uint8 | ~uint16 | ~uint32 | ~uint64
}](t *testing.T, edges ...K) {
	t.Helper()
	for _, key := range append(edges, 0, 1, 9, 10, 99, 100) {
		keyEncodes(t, key, fmt.Sprintf("%d", key))
	}
	rapid.Check(t, func(t *rapid.T) {
		key := K(rapid.Uint64().Draw(t, "key")) // truncated to the width of K
		keyEncodes(t, key, fmt.Sprintf("%d", key))
	})
}

func TestEncoder_IntegersOfAllWidthsAndSigns(t *testing.T) {
	keyIntegersEncode[int](t, math.MinInt, -1, math.MaxInt)
	keyIntegersEncode[int8](t, math.MinInt8, -1, math.MaxInt8)
	keyIntegersEncode[int16](t, math.MinInt16, -1, math.MaxInt16)
	keyIntegersEncode[int32](t, math.MinInt32, -1, math.MaxInt32)
	keyIntegersEncode[int64](t, math.MinInt64, -1, math.MaxInt64)
	keyIntegersEncode[uint](t, math.MaxUint)
	keyIntegersEncode[uint8](t, math.MaxUint8)
	keyIntegersEncode[uint16](t, math.MaxUint16)
	keyIntegersEncode[uint32](t, math.MaxUint32)
	keyIntegersEncode[uint64](t, math.MaxUint64, 1<<63, 1<<53+1)
	keyIntegersEncode[keyInt](t, math.MinInt, -1)
	keyIntegersEncode[keyInt8](t, math.MinInt8, -1)
	keyIntegersEncode[keyUint16](t, math.MaxUint16)
	keyIntegersEncode[keyUint64](t, math.MaxUint64)
}

func TestEncoder_StringsAreUnchanged(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		key := keyParts.Filter(func(s string) bool { return s != "" }).Draw(t, "key")
		keyEncodes(t, key, key)
		keyEncodes(t, keyString(key), key)
	})
}

func TestMarshalText_ResultIsTheKey(t *testing.T) {
	at := time.Date(2026, 1, 2, 3, 4, 5, 6, time.FixedZone("", 3600))
	keyEncodes(t, at, "2026-01-02T03:04:05.000000006+01:00")
	keyEncodes(t, &at, "2026-01-02T03:04:05.000000006+01:00")
	keyEncodes(t, netip.MustParseAddr("::ffff:192.0.2.1"), "::ffff:192.0.2.1")
	keyEncodes(t, netip.MustParsePrefix("2001:db8::/32"), "2001:db8::/32")
	keyEncodes(t, keyMoney(12345), "123.45")
	keyEncodes(t, keyUpper("aé{"), "AÉ{")
	keyEncodes(t, keyStamp{35}, "z")
	keyEncodes(t, new(keyMoney(5)), "0.05")
}

// keyIsBad checks that a key is rejected, with the given cause unless that is nil.
func keyIsBad[K comparable](t *testing.T, key K, reason error) {
	t.Helper()
	physical, _, err := keysOf[K](t, "ns", "name").Physical(key)
	if !errors.Is(err, ErrBadKey) || reason != nil && !errors.Is(err, reason) {
		t.Errorf("%T %v gives %q, %v; want ErrBadKey, and %v", key, key, physical, err, reason)
	}
}

func TestEncoder_RejectsKeysWithoutAnEncoding(t *testing.T) {
	keyIsBad[*time.Time](t, nil, errNilKey)
	keyIsBad[*keyMoney](t, nil, errNilKey)
	keyIsBad(t, keyBroken("k"), errKeyBroken)
	keyIsBad(t, time.Date(12026, 1, 1, 0, 0, 0, 0, time.UTC), nil) // no RFC 3339
	keyIsBad(t, netip.Addr{}, nil)                                 // its text is empty
	keyIsBad(t, "", nil)
	keyIsBad(t, keyString(""), nil)
	keyIsBad(t, strings.Repeat("x", MaxBytes+1), nil)
	keyEncodes(t, strings.Repeat("x", MaxBytes), strings.Repeat("x", MaxBytes))

	for name, hash := range map[string]func() (uint64, bool){
		"a nil pointer": func() (uint64, bool) { return keysOf[*time.Time](t, "ns", "name").Hash(nil) },
		"a broken text": func() (uint64, bool) { return keysOf[keyBroken](t, "ns", "name").Hash("k") },
	} {
		if h, ok := hash(); ok {
			t.Errorf("%s has the hash %x", name, h)
		}
	}
}

func keyTypeIsRefused[K comparable](t *testing.T) {
	t.Helper()
	var refused *option.Error
	if _, err := New[K]("ns", "name", nil); !errors.As(err, &refused) || refused.Remedy == "" {
		t.Errorf("%T: got %v, want a *option.Error with a remedy", *new(K), err)
	}
	hook := func(dst []byte, key K) ([]byte, error) { return append(dst, "text"...), nil }
	if _, err := New("ns", "name", hook); err != nil {
		t.Errorf("%T with Hooks.Key: %v", *new(K), err)
	}
}

// A key type without an encoding that is the same in all processes needs a hook.
func TestEncoder_RejectsTypesWithoutAnEncoding(t *testing.T) {
	keyTypeIsRefused[bool](t)
	keyTypeIsRefused[float64](t)
	keyTypeIsRefused[complex128](t)
	keyTypeIsRefused[uintptr](t)
	keyTypeIsRefused[*int](t)
	keyTypeIsRefused[[4]*byte](t)
	keyTypeIsRefused[struct{ A, B any }](t)
	keyTypeIsRefused[chan int](t)
}

// An interface is rejected even with a hook, because it may hold values that are not comparable.
func TestEncoder_RejectsInterfaceKeys(t *testing.T) {
	var refused *option.Error
	if _, err := New[any]("ns", "name", func(dst []byte, _ any) ([]byte, error) { return dst, nil }); !errors.As(err, &refused) {
		t.Errorf("any: %v", err)
	}
	if _, err := New[encoding.TextMarshaler]("ns", "name", nil); !errors.As(err, &refused) {
		t.Errorf("encoding.TextMarshaler: %v", err)
	}
}

// A key that is not equal to itself could never be found, and would fill the tiers.
func TestEncoder_RejectsNaN(t *testing.T) {
	type point struct{ X, Y float64 }
	k, err := New("ns", "name", func(dst []byte, key point) ([]byte, error) { return fmt.Append(dst, key.X, " ", key.Y), nil })
	if err != nil {
		t.Fatal(err)
	}
	if physical, _, err := k.Physical(point{0, math.NaN()}); !errors.Is(err, ErrBadKey) {
		t.Errorf("got %q, %v; want ErrBadKey", physical, err)
	}
	if physical, _, err := k.Physical(point{0, math.Inf(1)}); physical != "ns:c:name:0 +Inf" || err != nil {
		t.Errorf("got %q, %v", physical, err)
	}
}
