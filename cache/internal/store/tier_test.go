package store

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache/internal/keys"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/group"
	"github.com/go-nearside/nearside/internal/servertime"
	"github.com/go-nearside/nearside/internal/transport"
)

func TestMain(m *testing.M) { redistest.Run(m) }

// noEpochs is for names whose keys are never all invalidated.
type noEpochs struct{}

func (noEpochs) Met(uint64)   {}
func (noEpochs) Seen() uint64 { return 0 }

// testTier is a tier on a real Redis, and a way to look at what it wrote.
type testTier struct {
	*Tier
	t      testing.TB
	server *redistest.Server
	stale  time.Duration // for how long what is filled may be served stale
}

// withShortHeaders runs a test twice: the second time 778e61a has to read what is written.
func withShortHeaders(t *testing.T, test func(t *testing.T, short bool)) {
	t.Run("Long", func(t *testing.T) { test(t, false) })
	t.Run("Short", func(t *testing.T) { test(t, true) })
}

// writeShort makes the tier write short headers, as if 778e61a had just written.
func (t *testTier) writeShort(short bool) *testTier {
	if short {
		t.link.first.saw(&Frame{LoadedAt: time.Now().UnixMicro()}, servertime.Reading{})
	}
	return t
}

func newTier(t testing.TB, change func(*Settings)) *testTier {
	server := redistest.Shared(t)
	calls := transport.New(server.Client(t), 5*time.Second)
	deletes, retries := new(group.Group), new(group.Group)
	link := &Link{
		Read: calls, Write: calls, Clock: servertime.NewClock(), Log: slog.New(slog.DiscardHandler), Deletes: deletes, Retries: retries, Closing: make(chan struct{}),
		CountError: func(err error, command string) { t.Errorf("%s: %v", command, err) },
	}
	t.Cleanup(func() {
		if left := deletes.Close(time.Second) + retries.Close(time.Second) + calls.Close(time.Second); left > 0 {
			t.Errorf("%d goroutines are left", left)
		}
	})
	settings := Settings{Name: "test", Layout: keys.NewLayout(server.Prefix(t), "test"), ShapeName: "text", Schema: 2, LeaseTTL: 10 * time.Second}
	if change != nil {
		change(&settings)
	}
	return &testTier{Tier: New(link, noEpochs{}, settings), t: t, server: server}
}

// ask asks for the lease of a key.
func (t *testTier) ask(mode LeaseMode, key string) Lookup {
	t.t.Helper()
	var found Lookup
	t.Lease(t.t.Context(), mode, []WantedLease{{Key: t.Prefix + key, Epoch: 1, Reading: &found}})
	return found
}

// fill writes a value under a lease.
func (t *testTier) fill(key, value string, under Lookup) error {
	f := &FrameWrite{TTL: time.Minute, Stale: t.stale, Frame: Frame{
		Kind: KindValue, LoadedAt: under.At, Fill: under.Lease.FillID(), Epoch: 1, Lease: under.Lease, Key: t.Prefix + key, Payload: value,
	}}
	t.Fill(t.t.Context(), []*FrameWrite{f}, PublishIfAwaited, func(int, int) {})
	return f.Err
}

// stored returns the entry of a key, as the scripts wrote it.
func (t *testTier) stored(key string) (f Frame) {
	t.t.Helper()
	raw, err := t.server.Admin().Get(context.Background(), t.Prefix+key).Result()
	if err == nil {
		err = f.parse(raw)
	}
	if err != nil {
		t.t.Fatal(err)
	}
	return f
}

func (t *testTier) is(found Lookup, want State, what string) Lookup {
	t.t.Helper()
	if found.State != want {
		t.t.Errorf("%s: state %d, want %d", what, found.State, want)
	}
	return found
}

// Go reads each field at the offset at which the scripts write it.
func TestScripts_LeaseAndFillMatchTheFrameLayout(t *testing.T) { withShortHeaders(t, testMissToValue) }

func testMissToValue(t *testing.T, short bool) {
	tier := newTier(t, nil).writeShort(short)
	lease := tier.is(tier.ask(LeaseToRead, "k"), StateGranted, "an absent key")
	if f := tier.stored("k"); f.Kind != KindLease || f.Lease != lease.Lease || f.schema != 2 || f.Epoch != 1 || f.Fill != lease.Lease.FillID() ||
		f.FreshUntil != (10*time.Second).Microseconds() || f.leaseExpiry < lease.At {
		t.Errorf("the lease is %+v", f)
	}
	tier.is(tier.ask(LeaseToRead, "k"), StateLeased, "a key that is being loaded")
	if err := tier.fill("k", "value", lease); err != nil {
		t.Fatal(err)
	}
	f := tier.stored("k")
	if f.Kind != KindValue || f.Payload != "value" || f.short != short || f.Key != tier.Prefix+"k" || f.Lease != (Token{}) || f.leaseExpiry != 0 || f.shape != tier.shape {
		t.Errorf("the value is %+v", f)
	}
	if fresh := time.Duration(f.FreshUntil-f.LoadedAt) * time.Microsecond; fresh < time.Minute || fresh > 2*time.Minute || f.Expires != f.FreshUntil {
		t.Errorf("fresh for %v, and readable for %v more", fresh, time.Duration(f.Expires-f.FreshUntil)*time.Microsecond)
	}
	if found := tier.is(tier.ask(LeaseToRead, "k"), StateFound, "a fresh value"); found.Frame.Payload != "value" || !found.fresh() {
		t.Errorf("%+v", found.Frame)
	}
}

// A delete or a writer revokes the lease, so the fill of a running load is rejected.
func TestScripts_DeleteRevokesTheLease(t *testing.T) {
	tier := newTier(t, nil)
	for name, void := range map[string]func(key string){
		"a delete": func(key string) {
			if perKey, err := tier.Remove(t.Context(), tier.link.Write.Do, []string{tier.Prefix + key}, nil); err != nil || perKey[0].Err != nil {
				t.Error(err)
			}
		},
		"DEL by hand": func(key string) { tier.server.Admin().Del(t.Context(), tier.Prefix+key) },
		"a writer":    func(key string) { tier.is(tier.ask(LeaseToWrite, key), StateGranted, "a writer") },
	} {
		lease := tier.is(tier.ask(LeaseToRead, name), StateGranted, name)
		void(name)
		if err := tier.fill(name, "old", lease); !errors.Is(err, ErrLeaseVoid) {
			t.Errorf("%s: the fill returned %v", name, err)
		}
	}
	tier.is(tier.ask(LeaseToRead, "a writer"), StateWriting, "a key that is being written")
	if n := tier.FillsRefused.Load(); n != 3 {
		t.Errorf("%d refused fills were counted", n)
	}
}

// The lease is stored inside the value, which stays readable while another process loads.
func TestScripts_ExpiredValueEmbedsItsLease(t *testing.T) { withShortHeaders(t, testExpiredValue) }

func testExpiredValue(t *testing.T, short bool) {
	tier := newTier(t, func(s *Settings) { s.RefreshAfter = 1e-9 }).writeShort(short)
	tier.stale = time.Hour
	if err := tier.fill("k", "value", tier.ask(LeaseToRead, "k")); err != nil {
		t.Fatal(err)
	}
	lease := tier.is(tier.ask(LeaseToRefresh, "k"), StateGranted, "a value that is due")
	f := tier.stored("k")
	if f.Kind != KindValue || f.Payload != "value" || f.Lease != lease.Lease || f.Expires-f.FreshUntil != time.Hour.Microseconds() {
		t.Errorf("%+v", f)
	}
	tier.AbandonLeases(t.Context(), []HeldLease{{Key: tier.Prefix + "k", Lease: lease.Lease}})
	tier.link.Deletes.Wait(5 * time.Second)
	if f := tier.stored("k"); f.Payload != "value" || f.Lease != (Token{}) {
		t.Errorf("after the lease was given back: %+v", f)
	}
}

// One script receives the timestamps as arguments, and the other computes them.
func TestScripts_BothFillsAreEquivalent(t *testing.T) { withShortHeaders(t, testFillScripts) }

func testFillScripts(t *testing.T, short bool) {
	version := int64(offVersion)
	if short {
		version = offBeside
	}
	type outcome struct {
		frame Frame // without what differs by the moment and the key
		err   error
	}
	fill := func(timed bool, change func(*testTier, string, *FrameWrite)) outcome {
		t.Helper()
		tier := newTier(t, nil).writeShort(short)
		lease := tier.is(tier.ask(LeaseToRead, "k"), StateGranted, "an absent key") // which tells the time, too
		f := &FrameWrite{TTL: time.Minute, Stale: time.Hour, Frame: Frame{
			Kind: KindValue, LoadedAt: lease.At, Fill: 7, Epoch: 1, Version: 1 << 62, Lease: lease.Lease, Key: tier.Prefix + "k", Payload: "value",
		}}
		change(tier, tier.Prefix+"k", f)
		if timed {
			tier.link.Clock.Doubt()
		} else {
			for i := 0; ; i++ { // a busy machine may take long for a trip, which tells little of the time
				if _, exact := tier.link.Clock.Exact(); exact {
					break
				}
				tier.ask(LeaseToRead, fmt.Sprint("another ", i))
			}
		}
		tier.Fill(t.Context(), []*FrameWrite{f}, PublishIfAwaited, func(int, int) {})
		raw, err := tier.server.Admin().Get(t.Context(), tier.Prefix+"k").Result()
		if err != nil {
			return outcome{err: f.Err}
		}
		var stored Frame
		if err := stored.parse(raw); err != nil {
			t.Fatal(err)
		}
		if stored.Kind == KindValue && stored.Payload == "value" {
			fresh, stale := stored.FreshUntil-stored.LoadedAt, stored.Expires-stored.FreshUntil
			if fresh < 59e6 || fresh > 120e6 || stale != time.Hour.Microseconds() {
				t.Errorf("timed %v: fresh for %d us, and %d more", timed, fresh, stale)
			}
		}
		stored.LoadedAt, stored.FreshUntil, stored.Expires, stored.leaseExpiry, stored.Key, stored.Lease = 0, 0, 0, 0, "", Token{}
		return outcome{stored, f.Err}
	}
	for name, change := range map[string]func(*testTier, string, *FrameWrite){
		"under its lease": func(*testTier, string, *FrameWrite) {},
		"\"not found\"": func(_ *testTier, _ string, f *FrameWrite) {
			f.Frame.Kind, f.Frame.Payload, f.Stale = KindNegative, "", 0
		},
		"deleted":         func(tier *testTier, key string, _ *FrameWrite) { tier.server.Admin().Del(t.Context(), key) },
		"another's lease": func(_ *testTier, _ string, f *FrameWrite) { f.Frame.Lease[3]++ },
		"a list": func(tier *testTier, key string, _ *FrameWrite) {
			tier.server.Admin().Del(t.Context(), key)
			tier.server.Admin().RPush(t.Context(), key, "x")
		},
		"a higher version": func(tier *testTier, key string, _ *FrameWrite) {
			tier.server.Admin().SetRange(t.Context(), key, version, "\x40\x00\x00\x00\x00\x00\x00\x01")
		},
		"a lower version": func(tier *testTier, key string, _ *FrameWrite) {
			tier.server.Admin().SetRange(t.Context(), key, version, "\x3f\xff\xff\xff\xff\xff\xff\xff")
		},
	} {
		given, found := fill(false, change), fill(true, change)
		if name != "under its lease" && name != "\"not found\"" && name != "a lower version" && given.err == nil {
			t.Errorf("%s: it was filled", name)
		}
		given.frame.Fill, found.frame.Fill = min(given.frame.Fill, 7), min(found.frame.Fill, 7) // of a lease it is random
		if given != found {
			t.Errorf("%s: %+v with the times given, and %+v else", name, given, found)
		}
	}
}
