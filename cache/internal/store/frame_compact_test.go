package store

import (
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/internal/servertime"
)

func compactSample() Frame {
	const loaded = 1_798_308_912_240_155
	return Frame{
		compact: true, Kind: KindValue, LoadedAt: loaded, FreshUntil: loaded + 60e6, Expires: loaded + 60e6, shape: newShape("User"),
		Fill: newToken(LeaseToRead).fillID(), Epoch: loaded - 1, Key: "nearside:c:user:42", Payload: "the payload",
	}
}

// compactVariants change compactSample, and give the length of the resulting header.
var compactVariants = map[string]struct {
	change func(*Frame)
	header int
}{
	"loaded":       {func(*Frame) {}, 32},
	"written":      {func(f *Frame) { f.Fill = newToken(LeaseToWrite).fillID() }, 32},
	"not found":    {func(f *Frame) { f.Kind, f.Payload = KindNegative, "" }, 32},
	"nil":          {func(f *Frame) { f.Flags, f.Payload = flagNil, "" }, 32},
	"compressed":   {func(f *Frame) { f.Flags = flagCompressed }, 32},
	"schema":       {func(f *Frame) { f.schema = 2 }, 36},
	"stale":        {func(f *Frame) { f.Expires += 600e6 }, 38},
	"version":      {func(f *Frame) { f.Version = 1<<64 - 1 }, 43},
	"tags":         {func(f *Frame) { f.Tags = 1 << 50 }, 42},
	"companion":    {func(f *Frame) { f.CompanionOf = 1<<64 - 3 }, 43},
	"long fill id": {func(f *Frame) { f.Fill = 0x7123456789abcdef }, 38},
	"long written": {func(f *Frame) { f.Fill = writtenMark<<48 | 0x123456789abc }, 36},
	"long TTL":     {func(f *Frame) { f.FreshUntil += 400 * 86400e6; f.Expires = f.FreshUntil }, 40},
}

func TestCompact_RoundTrip(t *testing.T) {
	for name, variant := range compactVariants {
		want := compactSample()
		variant.change(&want)
		raw := want.text()
		if header := len(raw) - len(want.Payload); header != variant.header {
			t.Errorf("%s: the header has %d bytes, want %d", name, header, variant.header)
		}
		var got Frame
		err := got.parse(raw)
		got.identify(want.Key, &want.shape, want.schema)
		if got.checksum = 0; err != nil || got != want {
			t.Errorf("%s: got %+v, %v; want %+v", name, got, err, want)
		}
	}
}

func TestCompact_ChecksumTellsKeyFromType(t *testing.T) {
	f := compactSample()
	s := &redisStore{shape: f.shape}
	other := &redisStore{shape: newShape("Order")}
	for name, c := range map[string]struct {
		reader   *redisStore
		key, raw string
		want     verdict
	}{
		"intact":                                {s, f.Key, f.text(), isEntry},
		"another key":                           {s, "nearside:c:user:43", f.text(), isForeign},
		"truncated":                             {s, f.Key, f.text()[:compactBytes+3], isForeign},
		"another type":                          {other, f.Key, f.text(), isOtherType},
		"another schema, whose type may differ": {&redisStore{shape: f.shape, Settings: Settings{Schema: 1}}, f.Key, f.text()[:compactBytes+3], isOlder},
	} {
		var got Frame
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
		want.Key, want.shape, want.LoadedAt, want.FreshUntil, want.Expires = s.Prefix+name, s.shape, now, now+600e6, now+600e6
		variant.change(&want)
		s.Schema = want.schema
		store := s.redis.NewStore(s.Settings).(*redisStore)
		admin.Set(ctx, want.Key, want.text(), time.Hour)
		for range 2 { // the second lease finds the header of the first
			r := &Request{Physical: want.Key, Epoch: want.Epoch}
			if want.CompanionOf != 0 {
				store.companionPrefix, r.companionOf = s.Prefix, want.CompanionOf
			}
			store.Lease(ctx, LeaseToWrite, []*Request{r})
			if s.is(r, StateGranted, name).Granted.Origin != want.Fill&^writtenBit {
				t.Errorf("%s: origin %x, want %x", name, r.Granted.Origin, want.Fill)
			}
			raw := admin.Get(ctx, want.Key).Val()
			var got Frame
			if err := store.parse(&got, want.Key, raw); err != nil || got.Lease != r.Granted.Token || got.Key != want.Key || raw[headerBytes:] != want.text() {
				t.Fatalf("%s: %+v, %v", name, got, err)
			}
			header := want
			header.compact, header.Flags, header.Key, header.Payload, header.Lease, header.leaseExpiry = false, 0, "", want.text(), got.Lease, got.leaseExpiry
			if text := header.text(); raw[offKind:] != text[offKind:] {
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
	writes := func(s *testStore, key string) Frame {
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
		stored  Frame
		age     time.Duration
		compact bool
	}{
		"a recent value":      {Frame{Kind: KindValue}, 6 * day, false},
		"the first release":   {Frame{Kind: KindValue, short: true}, time.Minute, false},
		"an old value":        {Frame{Kind: KindValue}, 8 * day, false},
		"a recent stamp":      {Frame{Kind: KindValue, leaseExpiry: servertime.Server(time.Now().Add(-6 * day).Unix())}, 0, false},
		"an old stamp":        {Frame{Kind: KindValue, leaseExpiry: servertime.Server(time.Now().Add(-8 * day).Unix())}, 0, true},
		"a lease":             {Frame{Kind: KindLease, Lease: newToken(LeaseToRead)}, 0, false},
		"our own value":       {Frame{Kind: KindValue, leaseExpiry: noOlderRelease}, 0, true},
		"our own lease":       {Frame{Kind: KindLease, Lease: newToken(LeaseToRead), Expires: noOlderRelease}, 0, true},
		"a value under lease": {Frame{Kind: KindValue, Lease: newToken(LeaseToRead), leaseExpiry: farFuture}, 0, true},
	} {
		t.Run(name, func(t *testing.T) {
			s := newTestStore(t, nil)
			f := c.stored
			f.Key, f.shape, f.schema, f.Epoch, f.LoadedAt = s.Prefix+"seen", s.shape, s.Schema, 1, servertime.FromWall(time.Now().Add(-c.age))
			if f.short {
				f.Epoch = 0
			}
			s.server.Admin().Set(t.Context(), f.Key, f.text(), time.Minute)
			witness := process(s, "seen", 0)
			if got := writes(witness, "first").compact; got != c.compact {
				t.Errorf("the process that saw it writes compact entries: %v", got)
			}

			// A process that sees only the entries of the first one learns the same time, not a later one.
			next := process(s, "first", time.Hour)
			if got := writes(next, "second"); got.compact != c.compact || got.short != f.short {
				t.Errorf("the next process writes %+v", got)
			}
			if passed, learned := witness.redis.stamp(&f), next.redis.stamp(&f); !c.compact && learned != passed {
				t.Errorf("the next process has the stamp %d after %d", learned, passed)
			}
		})
	}
}

// A clock that was ahead must not prolong the older formats.
func TestCompact_StampFromTheFutureIsLimitedToThePresent(t *testing.T) {
	const second = 1_800_000_000
	now := servertime.Reading{Known: true, Latest: second*1e6 + 999_999}
	for stamp, want := range map[servertime.Server]servertime.Server{second - 1: second - 1, second: second, second + 1: second, second + 3600: second} {
		var r Redis
		f := Frame{Kind: KindValue, leaseExpiry: stamp}
		r.observeWriter(&f, now)
		if got := r.stamp(&f); got != want {
			t.Errorf("the stamp %d is passed on as %d, want %d", stamp, got, want)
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
			return s.stored(key).compact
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
