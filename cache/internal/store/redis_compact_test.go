package store

import (
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache/internal/frame"
	"github.com/go-nearside/nearside/cache/internal/local"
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
	s := &redisStore{shape: f.Shape}
	other := &redisStore{shape: frame.NewShape("Order")}
	for name, c := range map[string]struct {
		reader   *redisStore
		key, raw string
		want     verdict
	}{
		"intact":                                {s, f.Key, f.Text(), isEntry},
		"another key":                           {s, "nearside:c:user:43", f.Text(), isForeign},
		"truncated":                             {s, f.Key, f.Text()[:compactBytes+3], isForeign},
		"another type":                          {other, f.Key, f.Text(), isOtherType},
		"another schema, whose type may differ": {&redisStore{shape: f.Shape, Settings: Settings{Schema: 1}}, f.Key, f.Text()[:compactBytes+3], isOlder},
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

func TestCompact_IsNotWrittenWhileOlderReleasesAre(t *testing.T) {
	const day = 24 * time.Hour
	writes := func(s *testStore, key string) frame.Frame {
		t.Helper()
		r := s.is(s.ask(LeaseToRead, key), StateGranted, key)
		f := &Fill{Request: r, Entry: &local.Entry{Origin: 1}, Payload: []byte("v"), TTL: time.Hour}
		if s.Fill(t.Context(), []*Fill{f}, func(int, int) {}); f.Err != nil {
			t.Fatal(f.Err)
		}
		return s.stored(key)
	}
	// process returns another process of the same fleet, which has read a key at some time from now.
	process := func(s *testStore, key string, after time.Duration) *testStore {
		other := newTestStore(t, func(c *Settings) { c.Layout = s.Layout })
		now := other.redis.Clock.Now()
		other.redis.Clock.Observe(servertime.FromWall(time.Now().Add(after)), now, now)
		other.Read(t.Context(), []*Request{{Physical: s.Prefix + key, Epoch: 1}}, ReadOptions{})
		return other
	}
	for name, c := range map[string]struct {
		stored  frame.Frame
		age     time.Duration
		compact bool
	}{
		"a recent value":      {frame.Frame{Kind: frame.KindValue}, 6 * day, false},
		"the first release":   {frame.Frame{Kind: frame.KindValue, Short: true}, time.Minute, false},
		"an old value":        {frame.Frame{Kind: frame.KindValue}, 8 * day, false},
		"a recent signature":  {frame.Frame{Kind: frame.KindValue, LeaseExpiry: servertime.Server(time.Now().Add(-6 * day).Unix())}, 0, false},
		"an old signature":    {frame.Frame{Kind: frame.KindValue, LeaseExpiry: servertime.Server(time.Now().Add(-8 * day).Unix())}, 0, true},
		"a lease":             {frame.Frame{Kind: frame.KindLease, Lease: LeaseToRead.newToken()}, 0, false},
		"our own value":       {frame.Frame{Kind: frame.KindValue, LeaseExpiry: unnoticed}, 0, true},
		"our own lease":       {frame.Frame{Kind: frame.KindLease, Lease: LeaseToRead.newToken(), Expires: unnoticed}, 0, true},
		"a value under lease": {frame.Frame{Kind: frame.KindValue, Lease: LeaseToRead.newToken(), LeaseExpiry: frame.FarFuture}, 0, true},
	} {
		t.Run(name, func(t *testing.T) {
			s := newTestStore(t, nil)
			f := c.stored
			f.Key, f.Shape, f.Schema, f.Epoch, f.LoadedAt = s.Prefix+"seen", s.shape, s.Schema, 1, servertime.FromWall(time.Now().Add(-c.age))
			if f.Short {
				f.Epoch = 0
			}
			s.server.Admin().Set(t.Context(), f.Key, f.Text(), time.Minute)
			witness := process(s, "seen", 0)
			if got := writes(witness, "first").Compact; got != c.compact {
				t.Errorf("the process that saw it writes compact entries: %v", got)
			}

			// A process that sees only the entries of the first one learns the same time, not a later one.
			next := process(s, "first", time.Hour)
			if got := writes(next, "second"); got.Compact != c.compact || got.Short != f.Short {
				t.Errorf("the next process writes %+v", got)
			}
			if passed, learned := signatureFor(witness.redis, f), signatureFor(next.redis, f); !c.compact && learned != passed {
				t.Errorf("the next process has the signature %d after %d", learned, passed)
			}
		})
	}
}

// A clock that was ahead must not prolong the older formats.
func TestCompact_SignatureFromTheFutureIsLimitedToThePresent(t *testing.T) {
	const second = 1_800_000_000
	now := servertime.Reading{Known: true, Latest: second*1e6 + 999_999}
	for signature, want := range map[servertime.Server]servertime.Server{second - 1: second - 1, second: second, second + 1: second, second + 3600: second} {
		var r Redis
		f := frame.Frame{Kind: frame.KindValue, LeaseExpiry: signature}
		r.observeWriter(&f, now)
		if got := signatureFor(&r, f); got != frame.Signature(want) {
			t.Errorf("the signature %d is passed on as %d, want %d", signature, got, want)
		}
	}
}

func TestCompact_FollowsTheConfiguredFormat(t *testing.T) {
	for format, want := range map[Format][3]bool{"auto": {true, false, false}, FormatCompact: {true, true, true}, FormatCompatible: {}} {
		s := newTestStore(t, nil)
		s.redis.Format = format
		compact := func(mode LeaseMode, key string) bool {
			if err := s.fill("value", s.ask(mode, key)); err != nil {
				t.Fatal(err)
			}
			return s.stored(key).Compact
		}
		loaded, written := compact(LeaseToRead, "loaded"), compact(LeaseToWrite, "written")
		if s.Read(t.Context(), []*Request{{Physical: s.Prefix + "written", Epoch: 1}}, ReadOptions{}); s.redis.olderRelease.Load() != 0 {
			t.Errorf("%s: the store mistook its own entry for that of an older release", format)
		}
		s.write(formatLong)
		if got := [3]bool{loaded, written, compact(LeaseToRead, "during a rollout")}; got != want {
			t.Errorf("%s: compact if loaded, if written and during a rollout: %v, want %v", format, got, want)
		}
	}
}
