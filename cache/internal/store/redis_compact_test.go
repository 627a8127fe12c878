package store

import (
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache/internal/frame"
	"github.com/go-nearside/nearside/internal/servertime"
)

func compactSample() frame.Frame {
	const loaded = 1_798_308_912_240_155
	return frame.Frame{
		Compact: true, Kind: frame.KindValue, LoadedAt: loaded, FreshUntil: loaded + 60e6, Expires: loaded + 60e6, Shape: frame.NewShape("User"),
		Fill: LeaseToRead.newToken().FillID(), Epoch: loaded - 1, Key: "nearside:c:user:42", Payload: "the payload",
	}
}

// compactVariants change compactSample so that it has each flag and each section.
var compactVariants = map[string]func(*frame.Frame){
	"loaded":       func(*frame.Frame) {},
	"written":      func(f *frame.Frame) { f.Fill = LeaseToWrite.newToken().FillID() },
	"not found":    func(f *frame.Frame) { f.Kind, f.Payload = frame.KindNegative, "" },
	"nil":          func(f *frame.Frame) { f.Flags, f.Payload = frame.FlagNil, "" },
	"compressed":   func(f *frame.Frame) { f.Flags = frame.FlagCompressed },
	"schema":       func(f *frame.Frame) { f.Schema = 2 },
	"stale":        func(f *frame.Frame) { f.Expires += 600e6 },
	"version":      func(f *frame.Frame) { f.Version = 1<<64 - 1 },
	"tags":         func(f *frame.Frame) { f.Tags = 1 << 50 },
	"companion":    func(f *frame.Frame) { f.CompanionOf = 1<<64 - 3 },
	"long fill id": func(f *frame.Frame) { f.Fill = 0x7123456789abcdef },
	"long written": func(f *frame.Frame) { f.Fill = writtenPrefix | 0x123456789abc },
	"long TTL":     func(f *frame.Frame) { f.FreshUntil += 400 * 86400e6; f.Expires = f.FreshUntil },
}

func TestCompact_ChecksumTellsKeyFromType(t *testing.T) {
	f := compactSample()
	s := &redisStore{shape: f.Shape, alias: f.Shape}
	other := &redisStore{shape: frame.NewShape("Order"), alias: frame.NewShape("Order")}
	for name, c := range map[string]struct {
		reader   *redisStore
		key, raw string
		want     verdict
	}{
		"intact":                                {s, f.Key, f.Text(), isEntry},
		"another key":                           {s, "nearside:c:user:43", f.Text(), isForeign},
		"truncated":                             {s, f.Key, f.Text()[:compactBytes+3], isForeign},
		"another type":                          {other, f.Key, f.Text(), isOtherType},
		"another schema, whose type may differ": {&redisStore{shape: f.Shape, alias: f.Shape, Settings: Settings{Schema: 1}}, f.Key, f.Text()[:compactBytes+3], isOlder},
	} {
		var got frame.Frame
		if v := c.reader.judge(&got, c.reader.parse(&got, c.key, c.raw), c.key, f.Epoch, 0); v != c.want {
			t.Errorf("%s: verdict %d, want %d", name, v, c.want)
		}
	}
}

// The other scripts rely on the header that the lease script derives from a compact entry.
func TestCompact_LeaseHeaderMatchesTheEntry(t *testing.T) {
	s := newTestStore(t, nil)
	ctx, admin := t.Context(), s.server.Admin()
	for name, variant := range compactVariants {
		want, now := compactSample(), servertime.FromWall(admin.Time(ctx).Val())
		want.Key, want.Shape, want.LoadedAt, want.FreshUntil, want.Expires = s.Prefix+name, s.shape, now, now+600e6, now+600e6
		variant(&want)
		s.Schema = want.Schema
		store := s.redis.NewStore(s.Settings).(*redisStore)
		admin.Set(ctx, want.Key, want.Text(), time.Hour)
		for range 2 { // the second lease finds the header of the first
			r := &Request{Physical: want.Key, Epoch: want.Epoch}
			if want.CompanionOf != 0 {
				store.companionPrefix, r.companionOf = s.Prefix, want.CompanionOf
			}
			store.Lease(ctx, LeaseToWrite, []*Request{r})
			if s.is(r, StateGranted, name).Granted.Origin != want.Fill&^frame.WrittenBit {
				t.Errorf("%s: origin %x, want %x", name, r.Granted.Origin, want.Fill)
			}
			raw := admin.Get(ctx, want.Key).Val()
			var got frame.Frame
			if err := store.parse(&got, want.Key, raw); err != nil || got.Lease != r.Granted.Token || got.Key != want.Key || raw[headerBytes:] != want.Text() {
				t.Fatalf("%s: %+v, %v", name, got, err)
			}
			header := want
			header.Compact, header.Flags, header.Key, header.Payload, header.Lease, header.LeaseExpiry = false, 0, "", want.Text(), got.Lease, got.LeaseExpiry
			if text := header.Text(); raw[offKind:] != text[offKind:] {
				t.Errorf("%s: the script stored\n%q, want\n%q", name, raw, text)
			}
			if ttl := admin.TTL(ctx, want.Key).Val(); ttl < 50*time.Minute {
				t.Errorf("%s: the key expires in %v", name, ttl)
			}
		}
	}
}
