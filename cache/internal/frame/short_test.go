package frame

import "testing"

// withShortHeader converts a frame from format 2 to format 1.
func withShortHeader(raw string) string {
	return raw[:offCompanion] + raw[offVersion:headerBytes] + raw[offEpoch:offVersion] + raw[headerBytes:]
}

func TestParseShort_ReadsEveryField(t *testing.T) {
	want := sampleFrame()
	want.CompanionOf = 0
	got, err := parsed(withShortHeader(want.Text()))
	equal(t, "the error", err, nil)
	equal(t, "the frame", got, want)
}

func TestParseShort_RecognizesAnOriginalFrame(t *testing.T) {
	parse := func(f Frame) Frame {
		f.Kind = KindValue
		got, err := parsed(withShortHeader(f.Text()))
		equal(t, "the error", err, nil)
		return got
	}
	var withID Shape // v0.1.0 has stored the fill id in the place of the second half
	withID[len(withID)-1] = 7

	value := parse(Frame{Shape: withID})
	equal(t, "it is original", value.Original, true)
	equal(t, "its id", value.Fill, 7)
	equal(t, "its shape", value.Shape, Shape{})
	for _, later := range []Frame{{Fill: 1}, {Version: 1}, {Epoch: 1}} {
		equal(t, "a later short header is original", parse(later).Original, false)
	}
}
