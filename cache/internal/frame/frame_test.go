package frame

import (
	"strings"
	"testing"
)

func equal[T comparable](t *testing.T, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
}

func parsed(raw string) (f Frame, err error) {
	err = f.Parse(raw)
	return f, err
}

func sampleFrame() Frame {
	return Frame{
		Kind: KindValue, Schema: 513,
		LoadedAt: 1, FreshUntil: 1<<52 + 3, Expires: 1<<52 + 4,
		Shape: NewShape("User"), Fill: 1 << 63, CompanionOf: 7, Epoch: 8, Version: 1<<64 - 1,
		Lease: Token{15: 9}, LeaseExpiry: 1<<52 + 5,
		Key: "nearside:c:user:42", Payload: "the payload",
	}
}

func TestFrame_RoundTrip(t *testing.T) {
	for _, change := range []func(*Frame){
		func(f *Frame) {},
		func(f *Frame) { f.Payload = "" },
		func(f *Frame) { f.Payload, f.Flags = "", FlagNil },
		func(f *Frame) { f.Kind, f.Payload = KindNegative, "" },
		func(f *Frame) { f.Kind, f.Payload, f.Key = KindLease, "", "" },
		func(f *Frame) { f.Payload = strings.Repeat("\x00", 1<<16) },
	} {
		want := sampleFrame()
		change(&want)
		raw := string(want.appendTo(nil))
		if len(raw) != headerBytes+len(want.Key)+len(want.Payload) {
			t.Fatalf("a frame of %d bytes", len(raw))
		}
		var got Frame
		err := got.Parse(raw)
		if err != nil || got != want {
			t.Fatalf("got %+v, %v; want %+v", got, err, want)
		}
	}
}

func TestFrame_RejectsForeignBytes(t *testing.T) {
	f := sampleFrame()
	good := string(f.appendTo(nil))
	change := func(at int, b byte) string { return good[:at] + string([]byte{b}) + good[at+1:] }
	for name, raw := range map[string]string{
		"empty":                 "",
		"text":                  "garbage",
		"zeros":                 strings.Repeat("\x00", 1<<20),
		"only a header":         good[:headerBytes],
		"cut":                   good[:len(good)-1],
		"longer":                good + "x",
		"another magic":         change(0, 'x'),
		"an older format":       change(3, '0'),
		"another kind":          change(offKind, 'x'),
		"an unknown flag":       change(offFlags, 0x80),
		"a lease with a value":  change(offKind, KindLease),
		"a huge key length":     change(offKeyLen, 0xff),
		"a huge payload length": change(offBodyLen, 0xff),
	} {
		var f Frame
		if f.Parse(raw) == nil {
			t.Errorf("%s: taken for %+v", name, f)
		}
	}
}

// FuzzParseFrame checks that the parser never panics, and that an accepted frame is encoded without loss.
func FuzzParseFrame(f *testing.F) {
	sample := sampleFrame()
	good := string(sample.appendTo(nil))
	f.Add(good)
	f.Add(good[:len(good)-3])
	f.Add(good[:headerBytes])
	f.Add(withShortHeader(good))
	f.Add("")
	compact := compactSample()
	f.Add(compact.Text())
	f.Fuzz(func(t *testing.T, raw string) {
		var parsed Frame
		err := parsed.Parse(raw)
		isShort := !parsed.Compact && len(raw) == shortHeaderBytes+len(parsed.Key)+len(parsed.Payload) // which is never written
		if err != nil || isShort {
			return
		}
		again := string(parsed.appendTo(nil))
		if parsed.Compact { // its sections have several encodings, and neither its lease nor its checksum is written back
			var same Frame
			err := same.Parse(again)
			parsed.Lease, parsed.LeaseExpiry, parsed.Flags, parsed.checksum = Token{}, 0, parsed.Flags&^FlagAwaited, same.checksum
			if err == nil && same != parsed {
				t.Fatalf("%q was read as %+v, which is read back as %+v", raw, parsed, same)
			}
		} else if again != raw {
			t.Fatalf("%q was read as %+v, which is written as %q", raw, parsed, again)
		}
	})
}

func TestFrame_RejectsFieldsThatContradictEachOther(t *testing.T) {
	text := func(f Frame, changes ...func(*Frame)) string {
		for _, change := range changes {
			change(&f)
		}
		return f.Text()
	}
	set := func(raw string, at int, b byte) string { return raw[:at] + string([]byte{b}) + raw[at+1:] }
	long, compact := sampleFrame(), compactSample()
	tagged := text(long, func(f *Frame) { f.Tagged = true })
	withSections := func(sections string) string {
		raw := set(text(compact), offCompactFlags, compactSections)
		return raw[:compactBytes] + sections + "\x00" + raw[compactBytes:]
	}
	leased := set(text(long)[:headerBytes], offLayout, layoutLeased)

	for name, raw := range map[string]string{
		"a tagged layout on a long header": set(text(long), offLayout, layoutTagged),
		"one on a short header":            set(withShortHeader(text(long)), offLayout, layoutTagged),
		"a tagged header without it":       set(tagged, offLayout, '1'),
		"a longer tagged frame":            tagged + "x",
		"a large epoch":                    text(long, func(f *Frame) { f.Epoch = MaxEpoch + 1 }),
		"an absence with a payload":        text(long, func(f *Frame) { f.Kind = KindNegative }),
		"an absence with a flag":           text(long, func(f *Frame) { f.Kind, f.Payload, f.Flags = KindNegative, "", FlagAwaited }),
		"a lease with a payload":           text(long, func(f *Frame) { f.Kind = KindLease }),
		"a lease with a flag":              text(long, func(f *Frame) { f.Kind, f.Payload, f.Flags = KindLease, "", FlagNil }),
		"compact, with a large epoch":      text(compact, func(f *Frame) { f.Epoch = MaxEpoch + 1 }),
		"compact, an absence with payload": text(compact, func(f *Frame) { f.Kind = KindNegative }),
		"compact, with an unknown flag":    set(text(compact), offCompactFlags, 2*compactSections),
		"compact, with a large schema":     withSections("\x01\x03\x01\x00\x00"),
		"compact, with a large time":       withSections("\x02\x07" + strings.Repeat("\xff", 7)),
		"compact, with a long section":     withSections("\x03\x09" + strings.Repeat("\x00", 9)),
		"a lease before another magic":     leased + set(text(compact), 0, 'x'),
		"a lease before another format":    leased + set(text(compact), offLayout, '1'),
	} {
		_, err := parsed(raw)
		equal(t, name, err, ErrInvalid)
	}
	for _, raw := range []string{tagged, withSections("\x01\x02\x01\x00"), leased + text(compact)} {
		_, err := parsed(raw)
		equal(t, "the frame without its damage", err, nil)
	}
}

func TestToken_IsRandomInBothHalves(t *testing.T) {
	a, b := NewToken(false), NewToken(false)
	equal(t, "the first halves differ", [8]byte(a[:8]) != [8]byte(b[:8]), true)
	equal(t, "the fill ids differ", a.FillID() != b.FillID(), true)
}
