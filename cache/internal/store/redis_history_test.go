package store

import (
	"cmp"
	"context"
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache/internal/frame"
	"github.com/go-nearside/nearside/internal/servertime"
	"github.com/go-nearside/nearside/internal/transport"
)

// newAuthoritativeStore returns a store with a history of its own.
func newAuthoritativeStore(t *testing.T, grants bool) *testStore {
	s := newTestStore(t, func(s *Settings) { s.OnlyCopies, s.Authoritative, s.Grants = true, true, grants })
	s.listen() // gives it a bus
	s.createHistory()
	return s
}

func (t *testStore) createHistory() {
	t.redis.Namespace = t.Prefix
	t.history = newHistoryWriter(t.redis, &t.Settings)
	t.mustDelete(nil, "any key")
}

// The offsets in lua/history.lua.
const (
	offHistoryServer = 16
	offNewestTokens  = 56
)

// newestTokens returns those of the kinds stored, removed and replayed.
func (t *testStore) newestTokens() (tokens [3]uint64) {
	text := t.server.Admin().Get(t.t.Context(), t.history.singleKey).Val()
	for i := range tokens {
		tokens[i] = number(text[offNewestTokens+8*i:][:8])
	}
	return tokens
}

// putWrittenAt stores a value whose id is a time.
func (t *testStore) putWrittenAt(key string, at servertime.Server) {
	t.put(key, asWritten, func(f *frame.Frame) { f.LoadedAt = at })
}

func TestHistory_HasATokenOfEachChange(t *testing.T) {
	const stored, removed, replayed, none = 0, 1, 2, -1
	replay := func(s *testStore) {
		s.mustDelete([]Cutoff{{Extent: UpToTime(s.now()), Replayed: s.redis.Clock.Now()}}, "k")
	}
	for name, test := range map[string]struct {
		present bool
		change  func(*testStore)
		want    int
	}{
		"a login":               {false, func(s *testStore) { s.swapTo(s.read("k"), func(*Swap) {}) }, stored},
		"a Replace":             {true, func(s *testStore) { s.swapTo(s.read("k"), func(*Swap) {}) }, removed},
		"an Extend":             {true, func(s *testStore) { s.swapTo(s.read("k"), func(w *Swap) { w.KeepValue = true }) }, stored},
		"a Take":                {true, func(s *testStore) { s.swapTo(s.read("k"), func(w *Swap) { w.Entry = nil }) }, removed},
		"a logout":              {true, func(s *testStore) { s.mustDelete(nil, "k") }, removed},
		"that of an absent key": {false, func(s *testStore) { s.mustDelete(nil, "k") }, removed},
		"an InvalidateAll":      {false, func(s *testStore) { _, _ = s.AdvanceEpoch(t.Context(), s.redis.Write.Do, false) }, removed},
		"a replay":              {true, replay, replayed},
		"one without effect":    {false, replay, none},
	} {
		for _, grants := range []bool{true, false} {
			s := newAuthoritativeStore(t, grants)
			if test.present {
				s.put("k", asWritten)
			}
			want := test.want
			if name == "a Replace" && !grants {
				want = stored
			}

			before := s.newestTokens()
			test.change(s)
			for kind, token := range s.newestTokens() {
				equal(t, name+": a new token", token != before[kind], kind == want)
			}
		}
	}
}

// A process looks for an InvalidateAll in the history by its epoch. That differed from the token whenever the server's time
// looked like an initial epoch, so a failover reported the call as lost.
func TestHistory_TokenOfAnInvalidateAllIsItsEpoch(t *testing.T) {
	const removed = 1
	s := newAuthoritativeStore(t, true)
	for range 8 * initialEpochStep { // one time in each step is such a number
		epoch, err := s.epochKeeper.runScript(t.Context(), s.redis.Write.Do, epochAdvance, message{})
		if token := s.newestTokens()[removed]; err != nil || token != epoch {
			t.Fatalf("got the token %d for the epoch %d, and %v", token, epoch, err)
		}
	}
}

// An epoch that is ahead of the clock only counts up, so it repeats if Redis loses it. A token must not.
func TestHistory_TokenOfAnEpochAheadOfTheClockIsTheTime(t *testing.T) {
	const removed = 1
	s := newAuthoritativeStore(t, true)
	s.putEpoch(future)
	epoch, err := s.epochKeeper.runScript(t.Context(), s.redis.Write.Do, epochAdvance, message{})
	equal(t, "the error", err, nil)
	equal(t, "the epoch", epoch, future+1)
	near(t, "the token", micros(TimeOf(s.newestTokens()[removed])-s.now()), 0)
}

func TestHistory_IsDeletedIfAUserCannotAddToIt(t *testing.T) {
	s := newPrivateStore(t)
	s.Authoritative, s.deleter.authoritative = true, true
	s.createHistory()
	s.restrict("-setrange")
	s.mustDelete(nil, "k")
	equal(t, "it exists", s.server.Admin().Exists(t.Context(), s.history.singleKey).Val(), 0)
}

func TestHistory_IsCreatedByASeparateCommandIfAScriptFindsNone(t *testing.T) {
	s := newAuthoritativeStore(t, true)
	s.putList(s.history.singleKey)
	s.mustDelete(nil, "k")
	before := s.newestTokens()
	s.commands()

	s.mustDelete(nil, "k")
	equal(t, "the commands of a later change", s.commands(), "script")
	equal(t, "it has stored its token", s.newestTokens() != before, true)
}

// hideHistory makes scripts miss the history, as if it were on another shard.
func (t *testStore) hideHistory() (restore func()) {
	admin, key := t.server.Admin(), t.history.singleKey
	history := admin.GetDel(t.t.Context(), key).Val()
	return func() { admin.Set(t.t.Context(), key, history, 0) }
}

// tokenCommand returns a text that only the separate command for a token has.
func (t *testStore) tokenCommand() string { return " 1 " + t.history.singleKey }

// A retried token can log everyone out, so a caller that leaves must not cause one.
func TestHistory_StoresATokenAfterItsCallHasReturned(t *testing.T) {
	for name, canceled := range map[string]bool{"it was canceled": true, "the token is slow": false} {
		s := newAuthoritativeStore(t, true)
		if !canceled {
			s.redis.Read = transport.New(s.server.Client(t), time.Millisecond)
			defer s.redis.Read.Close(time.Minute)
		}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		returned := make(chan struct{})
		s.hideHistory()
		s.failWhen(func(command string) error {
			if strings.Contains(command, s.tokenCommand()) {
				if canceled {
					cancel()
				}
				<-returned
			}
			return nil
		})

		outcomes, err := s.Delete(ctx, s.redis.Write.Do, []string{s.Prefix + "k"}, nil)
		close(returned)
		equal(t, name+": the error", cmp.Or(err, outcomes[0].Err), nil)
		s.redis.Deletes.Close(time.Minute)
		equal(t, name+": the token", servertime.Server(s.newestTokens()[1]), outcomes[0].Removal.Extent.Time())
		equal(t, name+": the queued commands", len(s.redis.UpkeepLeft()), 0)
	}
}

// Without its token, the loss of a logout would go unnoticed.
func TestHistory_RetriesATokenThatHasFailed(t *testing.T) {
	for name, test := range map[string]struct {
		denies bool
		want   [3]bool
	}{
		"of a logout":         {want: [3]bool{false, true, true}},
		"of any other change": {denies: true, want: [3]bool{true, false, false}},
	} {
		s := newAuthoritativeStore(t, !test.denies)
		s.history.denies = test.denies
		before := s.newestTokens()
		restore := s.hideHistory()
		s.fail(s.tokenCommand(), errDenied)
		outcomes := s.mustDelete(nil, "a", "b")
		equal(t, name+": the error", cmp.Or(outcomes[0].Err, outcomes[1].Err), nil)
		s.redis.SendUpkeep(t.Context())
		equal(t, name+": the queued commands", s.redis.UpkeepLeft()[UpkeepToken], 1)
		equal(t, name+": the counted errors", strings.Count(s.errors(), "record"), 2)

		restore()
		s.tolerate()
		s.redis.SendUpkeep(t.Context())
		for kind, token := range s.newestTokens() {
			equal(t, name+": a new token", token != before[kind], test.want[kind])
			equal(t, name+": it follows the changes", servertime.Server(token) > outcomes[1].Removal.Extent.Time(), test.want[kind])
		}
	}
}

func TestRetry_DeletesAValueOfAnEarlierServerOnlyIfItGrantsAccess(t *testing.T) {
	for name, test := range map[string]struct{ grants, newServer, spared bool }{
		"on the same server":    {grants: true, spared: true},
		"on a new one":          {grants: true, newServer: true},
		"in any other cache":    {newServer: true, spared: true},
		"on the same one there": {spared: true},
	} {
		s := newAuthoritativeStore(t, test.grants)
		retry := []Cutoff{{Extent: UpToTime(s.now())}, {Extent: UpToTime(s.now())}}
		s.swapTo(s.read("inherited"), func(*Swap) {})
		if test.newServer {
			s.server.Admin().SetRange(t.Context(), s.history.singleKey, offHistoryServer, "previous")
			_ = s.redis.Write.Do(t.Context(), recordScript.Command(t.Context(), s.history.singleKey, string(kindStored), "1"))
		}
		s.swapTo(s.read("own"), func(*Swap) {})

		s.mustDelete(retry, "inherited", "own")
		equal(t, name+": the value from before is spared", s.exists("inherited"), test.spared)
		equal(t, name+": a value of this server is spared", s.exists("own"), true)
	}
}

func TestReplay_DeletesByIDAndSparesWhatFollowsAChangeThatWasKept(t *testing.T) {
	s := newAuthoritativeStore(t, true)
	now := s.now()
	kept := s.mustDelete(nil, "k")[0].Removal.Extent.Time()
	id := func(at servertime.Server) string { return string(AppendID(AppendID(nil, 1), at)) }
	for name, test := range map[string]struct {
		written servertime.Server
		cutoff  Cutoff
		spared  bool
	}{
		"the listed value, from a clock that was ahead": {now + hour, Cutoff{Extent: UpToTime(now - hour), IDs: id(now + hour)}, false},
		"one that it had replaced":                      {now - 2*hour, Cutoff{Extent: UpToTime(now - hour), IDs: id(now - hour)}, false},
		"a later one":                                   {now - hour/2, Cutoff{Extent: UpToTime(now - hour), IDs: id(now - hour)}, true},
		"a later one, from a clock that was behind":     {now - hour, Cutoff{Extent: UpToTime(kept)}, true},
		"the same if the change was lost":               {now - hour, Cutoff{Extent: UpToTime(now - 2)}, false},
	} {
		s.putWrittenAt("k", test.written)
		test.cutoff.Replayed = s.redis.Clock.Now()
		s.mustDelete([]Cutoff{test.cutoff}, "k")
		equal(t, name+" is spared", s.exists("k"), test.spared)
	}
}
