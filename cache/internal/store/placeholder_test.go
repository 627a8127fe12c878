package store

import (
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache/internal/frame"
)

func placeholdersOf(s *testStore) Store {
	return WithPlaceholders(s.redisStore, true, time.Hour, func() uint64 { return 9 })
}

func TestPlaceholders_LeaseDependsOnWhatHappensAfterTheRead(t *testing.T) {
	for name, test := range map[string]struct {
		meanwhile func(*testStore)
		state     State
		origin    uint64
	}{
		"another placeholder": {func(s *testStore) { s.put("k") }, StateGranted, 7},
		"a write":             {func(s *testStore) { s.ask(LeaseToWrite, "k") }, StateWriting, 0},
		"a newer release":     {func(s *testStore) { s.put("k", asNewer) }, StateNewer, 0},
		"a failure":           {func(s *testStore) { s.fail("evalsha", errReply) }, StateUnknown, 0},
	} {
		s := newTestStore(t, longLeases)
		r := s.read("k")
		test.meanwhile(s)
		s.commands()
		placeholdersOf(s).Lease(t.Context(), LeaseToRead, []*Request{r})
		equal(t, name+": swaps", strings.Count(s.commands(), "script"), 1)
		equal(t, name+": the origin", s.is(r, test.state, name).Granted.Origin, test.origin)
	}

	s := newTestStore(t, longLeases)
	s.put("k", leasedUntil(LeaseToWrite, hour))
	r := s.read("k")
	placeholdersOf(s).Lease(t.Context(), LeaseToRead, []*Request{r})
	s.is(r, StateWriting, "a write that the read has seen")
}

func TestPlaceholders_RefreshKeepsTheStoredOne(t *testing.T) {
	s := newTestStore(t, nil)
	s.put("k", func(f *frame.Frame) { f.FreshUntil += 10 * hour })
	s.redis.Clock.Forget()
	r := &Request{Physical: s.Prefix + "k", Epoch: 1, Lookup: Lookup{State: StateMiss}}
	placeholdersOf(s).Lease(t.Context(), LeaseToRefresh, []*Request{r})
	equal(t, "the origin", s.is(r, StateGranted, "a refresh").Granted.Origin, 7)
	near(t, "its new life", s.read("k").TTL(), time.Hour)

	// A consistent read compares this token with that of a load.
	rejected := s.read("k")
	rejected.RejectPlaceholder()
	equal(t, "the token", rejected.Holder(), r.Granted.Token)
	equal(t, "it is not zero", rejected.Holder() != frame.Token{}, true)
}

func TestPlaceholders_FillReplacesOnlyTheOneOfItsLoad(t *testing.T) {
	s := newTestStore(t, nil)
	p := placeholdersOf(s)
	after := func(meanwhile func()) uint64 {
		s.put("k")
		r := s.read("k")
		p.Lease(t.Context(), LeaseToRead, []*Request{r})
		meanwhile()
		fill := fillOf(r)
		fill.Placeholder = 8
		p.Fill(t.Context(), []*Fill{fill}, func(int, int) {})
		return s.read("k").Origin()
	}
	equal(t, "its own", after(func() {}), 8)
	equal(t, "another one", after(func() { s.put("k", func(f *frame.Frame) { f.Fill = 6 }) }), 6)
	equal(t, "an expired one", after(func() { s.put("k", asStale) }), 7)
	equal(t, "none", after(func() { s.lose("k") }), 0)
}

func TestPlaceholders_WritesUseLeasesButNoVersions(t *testing.T) {
	s := newTestStore(t, nil)
	p := placeholdersOf(s)
	fill := fillOf(s.ask(LeaseToWrite, "k"))
	fill.Version = 5
	p.Fill(t.Context(), []*Fill{fill}, func(int, int) {})
	equal(t, "the version", s.stored("k").Version, 0)

	reader := s.read("k")
	p.Lease(t.Context(), LeaseToRead, []*Request{reader})
	writer := s.ask(LeaseToWrite, "other")
	s.commands()
	p.Abandon(t.Context(), []HeldLease{reader.Granted.Held(), writer.Granted.Held()})
	s.redis.Deletes.Wait(time.Minute)
	equal(t, "the commands, which release the writer's lease", s.commands(), "script")
}

// A lease request can find a placeholder that no read has seen. Extending it after an invalidation would make the values and
// dependent entries that belong to it current again.
func TestPlaceholders_InvalidatedOneIsNotRestored(t *testing.T) {
	for name, invalidated := range map[string]bool{"unchanged": false, "invalidated": true} {
		s := newTestStore(t, nil)
		p := WithPlaceholders(s.redisStore, false, time.Hour, func() uint64 { return 0 })
		r := s.read("k")
		s.put("k", func(f *frame.Frame) {
			f.Placeholder, f.Compact, f.Payload = true, true, ""
			f.LoadedAt = s.now()
		})
		p.Lease(t.Context(), LeaseToRead, []*Request{r})
		s.is(r, StateFound, name).RejectPlaceholder()
		if invalidated {
			s.lose("k")
		}

		p.Lease(t.Context(), LeaseToRead, []*Request{r})
		equal(t, name+": the placeholder is granted", r.State == StateGranted, !invalidated)
		equal(t, name+": it is stored", s.exists("k"), !invalidated)
	}
}
