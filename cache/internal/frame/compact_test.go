package frame

import "testing"

func compactSample() Frame {
	const loaded = 1_798_308_912_240_155
	return Frame{
		Compact: true, Kind: KindValue, LoadedAt: loaded, FreshUntil: loaded + 60e6, Expires: loaded + 60e6, Shape: NewShape("User"),
		Fill: NewToken(false).FillID(), Epoch: loaded - 1, Key: "nearside:c:user:42", Payload: "the payload",
	}
}

// compactVariants change compactSample, and give the length of the resulting header.
var compactVariants = map[string]struct {
	change func(*Frame)
	header int
}{
	"loaded":       {func(*Frame) {}, 32},
	"written":      {func(f *Frame) { f.Fill = NewToken(true).FillID() }, 32},
	"not found":    {func(f *Frame) { f.Kind, f.Payload = KindNegative, "" }, 32},
	"nil":          {func(f *Frame) { f.Flags, f.Payload = FlagNil, "" }, 32},
	"compressed":   {func(f *Frame) { f.Flags = FlagCompressed }, 32},
	"schema":       {func(f *Frame) { f.Schema = 2 }, 36},
	"stale":        {func(f *Frame) { f.Expires += 600e6 }, 38},
	"version":      {func(f *Frame) { f.Version = 1<<64 - 1 }, 43},
	"tags":         {func(f *Frame) { f.Tags = 1 << 50 }, 42},
	"companion":    {func(f *Frame) { f.CompanionOf = 1<<64 - 3 }, 43},
	"long fill id": {func(f *Frame) { f.Fill = 0x7123456789abcdef }, 38},
	"long written": {func(f *Frame) { f.Fill = writtenPrefix<<prefixShift | 0x123456789abc }, 36},
	"long TTL":     {func(f *Frame) { f.FreshUntil += 400 * 86400e6; f.Expires = f.FreshUntil }, 40},
}

func TestCompact_RoundTrip(t *testing.T) {
	for name, variant := range compactVariants {
		want := compactSample()
		variant.change(&want)
		raw := want.Text()
		if header := len(raw) - len(want.Payload); header != variant.header {
			t.Errorf("%s: the header has %d bytes, want %d", name, header, variant.header)
		}
		var got Frame
		err := got.Parse(raw)
		got.Identify(want.Key, &want.Shape, want.Schema)
		if got.checksum = 0; err != nil || got != want {
			t.Errorf("%s: got %+v, %v; want %+v", name, got, err, want)
		}
	}
}
