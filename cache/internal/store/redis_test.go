package store

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache/internal/frame"
	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/internal/servertime"
)

// Go reads each field at the offset at which the scripts write it.
func TestScripts_LeaseAndFillMatchTheFrameLayout(t *testing.T) { inEachFormat(t, testMissToValue) }

func testMissToValue(t *testing.T, in format) {
	s := newTestStore(t, nil).write(in)
	lease := s.is(s.ask(LeaseToRead, "k"), StateGranted, "an absent key")
	if f := s.stored("k"); f.Kind != frame.KindLease || f.Lease != lease.Granted.Token || f.Schema != 2 || f.Epoch != 1 || f.Fill != lease.Granted.Token.FillID() ||
		f.FreshUntil != servertime.Server((10*time.Second).Microseconds()) || f.LeaseExpiry < lease.Granted.At {
		t.Errorf("the lease is %+v", f)
	}
	s.is(s.ask(LeaseToRead, "k"), StateLeased, "a key that is being loaded")
	if err := s.fill("value", lease); err != nil {
		t.Fatal(err)
	}
	f := s.stored("k")
	if f.Kind != frame.KindValue || f.Payload != "value" || f.Compact != (in == formatCompact) ||
		f.Key != s.Prefix+"k" || f.Lease != (frame.Token{}) || f.LeaseExpiry >= f.LoadedAt || f.Shape != s.shape {
		t.Errorf("the value is %+v", f)
	}
	if fresh := time.Duration(f.FreshUntil-f.LoadedAt) * time.Microsecond; fresh < time.Minute || fresh > 2*time.Minute || f.Expires != f.FreshUntil {
		t.Errorf("fresh for %v, and readable for %v more", fresh, time.Duration(f.Expires-f.FreshUntil)*time.Microsecond)
	}
	if found := s.is(s.ask(LeaseToRead, "k"), StateFound, "a fresh value"); found.frame.Payload != "value"+s.padding || !found.fresh() {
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
	if f.Kind != frame.KindValue || f.Payload != "value" || f.Lease != lease.Granted.Token || f.Expires-f.FreshUntil != servertime.Server(time.Hour.Microseconds()) {
		t.Errorf("%+v", f)
	}
	s.Abandon(t.Context(), []HeldLease{lease.Granted.Held()})
	s.redis.Deletes.Wait(5 * time.Second)
	if f := s.stored("k"); f.Payload != "value" || f.Lease != (frame.Token{}) {
		t.Errorf("after the release: %+v", f)
	}
}

// One script receives the timestamps as arguments, and the other computes them.
func TestScripts_BothFillsAreEquivalent(t *testing.T) { inEachFormat(t, testFillScripts) }

func testFillScripts(t *testing.T, in format) {
	type outcome struct {
		frame frame.Frame // without its times and key
		err   error
	}
	fill := func(timed bool, change func(*testStore, string, *Fill)) outcome {
		t.Helper()
		s := newTestStore(t, nil).write(in)
		lease := s.is(s.ask(LeaseToRead, "k"), StateGranted, "an absent key") // also returns the server's time
		f := &Fill{Request: lease, Entry: &local.Entry{Origin: 7}, Payload: []byte("value"), Version: 1 << 62, TTL: time.Minute, Stale: time.Hour}
		change(s, s.Prefix+"k", f)
		if timed {
			s.redis.Clock.Forget()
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
		var stored frame.Frame
		if err := stored.Parse(raw); err != nil {
			t.Fatal(err)
		}
		if stored.Kind == frame.KindValue && stored.Payload == "value"+s.padding {
			fresh, stale := stored.FreshUntil-stored.LoadedAt, stored.Expires-stored.FreshUntil
			if fresh < 59e6 || fresh > 120e6 || stale != servertime.Server(time.Hour.Microseconds()) {
				t.Errorf("timed %v: fresh for %d us, and %d more", timed, fresh, stale)
			}
		}
		stored.LoadedAt, stored.FreshUntil, stored.Expires, stored.LeaseExpiry, stored.Key, stored.Lease = 0, 0, 0, 0, "", frame.Token{}
		stored, _ = parseFrame(stored.Text()) // the checksum no longer depends on the key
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
			s.server.Admin().SetRange(t.Context(), key, offVersion, "\x40\x00\x00\x00\x00\x00\x00\x01")
		},
		"a lower version": func(s *testStore, key string, _ *Fill) {
			s.server.Admin().SetRange(t.Context(), key, offVersion, "\x3f\xff\xff\xff\xff\xff\xff\xff")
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
