package store

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache/internal/keys"
	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/group"
	"github.com/go-nearside/nearside/internal/option"
	"github.com/go-nearside/nearside/internal/servertime"
	"github.com/go-nearside/nearside/internal/transport"
)

func TestMain(m *testing.M) { redistest.Run(m) }

// noEpochs is for caches that are never invalidated as a whole.
type noEpochs struct{}

func (noEpochs) Observe(uint64) {}
func (noEpochs) Seen() uint64   { return 0 }

// testStore is a store on a real Redis, with access to the frames that it writes.
type testStore struct {
	*redisStore
	t      testing.TB
	server *redistest.Server
	stale  time.Duration // of its fills
}

// format is the format in which a testStore writes entries.
type format string

const (
	formatCompact format = "Compact"
	formatLong    format = "Long"
	formatShort   format = "Short"
)

func inEachFormat(t *testing.T, test func(t *testing.T, in format)) {
	for _, in := range []format{formatCompact, formatLong, formatShort} {
		t.Run(string(in), func(t *testing.T) { test(t, in) })
	}
}

// write makes the store behave as if it had just seen an entry of a release that has no later format.
func (t *testStore) write(in format) *testStore {
	if in != formatCompact {
		t.redis.observeWriter(&Frame{LoadedAt: time.Now().UnixMicro(), original: in == formatShort}, servertime.Reading{})
	}
	return t
}

// newTestRedis returns a backend that fails the test on any Redis error.
func newTestRedis(t testing.TB, server *redistest.Server) *Redis {
	calls := transport.New(server.Client(t), 5*time.Second)
	r := &Redis{
		Read: calls, Write: calls, Topology: calls.Topology(), Clock: servertime.NewClock(), Log: slog.New(slog.DiscardHandler),
		Deletes: new(group.Group), Retries: new(group.Group), Closing: make(chan struct{}),
		CountError: func(err error, command string) { t.Errorf("%s: %v", command, err) },
	}
	t.Cleanup(func() {
		if left := r.Deletes.Close(time.Second) + r.Retries.Close(time.Second) + calls.Close(time.Second); left > 0 {
			t.Errorf("%d goroutines are left", left)
		}
	})
	return r
}

func newTestStore(t testing.TB, change func(*Settings)) *testStore {
	server := redistest.Shared(t)
	settings := Settings{
		Name: "test", Layout: keys.NewLayout(server.Prefix(t), "test"), Epochs: noEpochs{}, Counters: new(Counters),
		ShapeName: "text", Schema: 2, LeaseTTL: 10 * time.Second, CompressAbove: option.Off,
	}
	if change != nil {
		change(&settings)
	}
	s := newTestRedis(t, server).NewStore(settings).(*redisStore)
	s.compactInUse.Store(true)
	return &testStore{redisStore: s, t: t, server: server}
}

// ask requests the lease of a key.
func (t *testStore) ask(mode LeaseMode, key string) *Request {
	r := &Request{Physical: t.Prefix + key, Epoch: 1}
	t.Lease(t.t.Context(), mode, []*Request{r})
	return r
}

// fill stores a value under a lease.
func (t *testStore) fill(value string, under *Request) error {
	f := &Fill{Request: under, Entry: &local.Entry{Origin: under.Granted.NewOrigin()}, Payload: []byte(value), TTL: time.Minute, Stale: t.stale}
	t.Fill(t.t.Context(), []*Fill{f}, func(int, int) {})
	return f.Err
}

// stored returns the entry of a key, as the scripts wrote it.
func (t *testStore) stored(key string) (f Frame) {
	t.t.Helper()
	raw, err := t.server.Admin().Get(context.Background(), t.Prefix+key).Result()
	if err == nil {
		err = t.parse(&f, t.Prefix+key, raw)
	}
	if err != nil {
		t.t.Fatal(err)
	}
	return f
}

func (t *testStore) is(found *Request, want State, what string) *Request {
	t.t.Helper()
	if found.State != want {
		t.t.Errorf("%s: state %d, want %d", what, found.State, want)
	}
	return found
}

// Go reads each field at the offset at which the scripts write it.
func TestScripts_LeaseAndFillMatchTheFrameLayout(t *testing.T) { inEachFormat(t, testMissToValue) }

func testMissToValue(t *testing.T, in format) {
	s := newTestStore(t, nil).write(in)
	lease := s.is(s.ask(LeaseToRead, "k"), StateGranted, "an absent key")
	if f := s.stored("k"); f.Kind != KindLease || f.Lease != lease.Granted.Token || f.schema != 2 || f.Epoch != 1 || f.Fill != lease.Granted.Token.fillID() ||
		f.FreshUntil != (10*time.Second).Microseconds() || f.leaseExpiry < lease.Granted.At {
		t.Errorf("the lease is %+v", f)
	}
	s.is(s.ask(LeaseToRead, "k"), StateLeased, "a key that is being loaded")
	if err := s.fill("value", lease); err != nil {
		t.Fatal(err)
	}
	f := s.stored("k")
	if f.Kind != KindValue || f.Payload != "value" || f.short != (in == formatShort) || f.compact != (in == formatCompact) ||
		f.Key != s.Prefix+"k" || f.Lease != (Token{}) || f.leaseExpiry >= maxStamp || f.shape != s.shape {
		t.Errorf("the value is %+v", f)
	}
	if fresh := time.Duration(f.FreshUntil-f.LoadedAt) * time.Microsecond; fresh < time.Minute || fresh > 2*time.Minute || f.Expires != f.FreshUntil {
		t.Errorf("fresh for %v, and readable for %v more", fresh, time.Duration(f.Expires-f.FreshUntil)*time.Microsecond)
	}
	if found := s.is(s.ask(LeaseToRead, "k"), StateFound, "a fresh value"); found.frame.Payload != "value" || !found.fresh() {
		t.Errorf("%+v", found.frame)
	}
}

// A delete or a writer revokes the lease, so the fill of a running load is rejected.
func TestScripts_DeleteRevokesTheLease(t *testing.T) {
	s := newTestStore(t, nil)
	for name, revoke := range map[string]func(key string){
		"a delete": func(key string) {
			if perKey, err := s.Delete(t.Context(), s.redis.Write.Do, []string{s.Prefix + key}, nil); err != nil || perKey[0].Err != nil {
				t.Error(err)
			}
		},
		"DEL by hand": func(key string) { s.server.Admin().Del(t.Context(), s.Prefix+key) },
		"a writer":    func(key string) { s.is(s.ask(LeaseToWrite, key), StateGranted, "a writer") },
	} {
		lease := s.is(s.ask(LeaseToRead, name), StateGranted, name)
		revoke(name)
		if err := s.fill("old", lease); !errors.Is(err, ErrLeaseLost) {
			t.Errorf("%s: the fill returned %v", name, err)
		}
	}
	s.is(s.ask(LeaseToRead, "a writer"), StateWriting, "a key that is being written")
	if n := s.Counters.FillsRefused.Load(); n != 3 {
		t.Errorf("%d refused fills were counted", n)
	}
}

// The lease is stored inside the value, which stays readable while another process loads.
func TestScripts_ExpiredValueEmbedsItsLease(t *testing.T) { inEachFormat(t, testExpiredValue) }

func testExpiredValue(t *testing.T, in format) {
	s := newTestStore(t, func(c *Settings) { c.RefreshAfter = 1e-9 }).write(in)
	s.stale = time.Hour
	if err := s.fill("value", s.ask(LeaseToRead, "k")); err != nil {
		t.Fatal(err)
	}
	lease := s.is(s.ask(LeaseToRefresh, "k"), StateGranted, "a value that is due")
	f := s.stored("k")
	if f.Kind != KindValue || f.Payload != "value" || f.Lease != lease.Granted.Token || f.Expires-f.FreshUntil != time.Hour.Microseconds() {
		t.Errorf("%+v", f)
	}
	s.Abandon(t.Context(), []HeldLease{lease.Granted.Held()})
	s.redis.Deletes.Wait(5 * time.Second)
	if f := s.stored("k"); f.Payload != "value" || f.Lease != (Token{}) {
		t.Errorf("after the release: %+v", f)
	}
}

// One script receives the timestamps as arguments, and the other computes them.
func TestScripts_BothFillsAreEquivalent(t *testing.T) { inEachFormat(t, testFillScripts) }

func testFillScripts(t *testing.T, in format) {
	version := int64(offVersion)
	if in == formatShort {
		version = offCompanion
	}
	type outcome struct {
		frame Frame // without its times and key
		err   error
	}
	fill := func(timed bool, change func(*testStore, string, *Fill)) outcome {
		t.Helper()
		s := newTestStore(t, nil).write(in)
		lease := s.is(s.ask(LeaseToRead, "k"), StateGranted, "an absent key") // also returns the server's time
		f := &Fill{Request: lease, Entry: &local.Entry{Origin: 7}, Payload: []byte("value"), Version: 1 << 62, TTL: time.Minute, Stale: time.Hour}
		change(s, s.Prefix+"k", f)
		if timed {
			s.redis.Clock.Doubt()
		} else {
			for i := 0; ; i++ { // a slow round trip leaves the estimate of the clock too wide
				if _, exact := s.redis.Clock.Exact(); exact {
					break
				}
				s.ask(LeaseToRead, fmt.Sprint("another ", i))
			}
		}
		s.Fill(t.Context(), []*Fill{f}, func(int, int) {})
		raw, err := s.server.Admin().Get(t.Context(), s.Prefix+"k").Result()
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
		stored.LoadedAt, stored.FreshUntil, stored.Expires, stored.leaseExpiry, stored.Key, stored.Lease, stored.checksum = 0, 0, 0, 0, "", Token{}, 0
		return outcome{stored, f.Err}
	}
	for name, change := range map[string]func(*testStore, string, *Fill){
		"under its lease": func(*testStore, string, *Fill) {},
		"\"not found\"": func(_ *testStore, _ string, f *Fill) {
			f.Entry.Negative, f.Stale = true, 0
		},
		"deleted":         func(s *testStore, key string, _ *Fill) { s.server.Admin().Del(t.Context(), key) },
		"another's lease": func(_ *testStore, _ string, f *Fill) { f.Request.Granted.Token[3]++ },
		"a list": func(s *testStore, key string, _ *Fill) {
			s.server.Admin().Del(t.Context(), key)
			s.server.Admin().RPush(t.Context(), key, "x")
		},
		"a higher version": func(s *testStore, key string, _ *Fill) {
			s.server.Admin().SetRange(t.Context(), key, version, "\x40\x00\x00\x00\x00\x00\x00\x01")
		},
		"a lower version": func(s *testStore, key string, _ *Fill) {
			s.server.Admin().SetRange(t.Context(), key, version, "\x3f\xff\xff\xff\xff\xff\xff\xff")
		},
	} {
		given, found := fill(false, change), fill(true, change)
		if name != "under its lease" && name != "\"not found\"" && name != "a lower version" && given.err == nil {
			t.Errorf("%s: the value was stored", name)
		}
		given.frame.Fill, found.frame.Fill = min(given.frame.Fill, 7), min(found.frame.Fill, 7) // a lease's id is random
		if given != found {
			t.Errorf("%s: %+v from fill.lua, but %+v from fill_timed.lua", name, given, found)
		}
	}
}
