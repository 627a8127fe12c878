package store

import (
	"context"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache/internal/frame"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

func TestLease_DecidesByWhatIsStored(t *testing.T) {
	reader, writer := leasedUntil(LeaseToRead, hour), leasedUntil(LeaseToWrite, hour)
	type result struct {
		state State
		kept  bool // the value is still stored
	}
	granted, keeping := result{StateGranted, false}, result{StateGranted, true}

	s := newTestStore(t, func(c *Settings) { c.LeaseTTL, c.RefreshAfter = 10*time.Hour, 0.25 })
	for name, test := range map[string]struct {
		changes              []func(*frame.Frame)
		read, refresh, write result
	}{
		"an old value":          {nil, result{StateFound, true}, keeping, keeping},
		"an old compact value":  {changes(asCompact), result{StateFound, true}, keeping, keeping},
		"a young value":         {changes(func(f *frame.Frame) { f.FreshUntil += 10 * hour }), result{StateFound, true}, result{StateFound, true}, keeping},
		"a stale value":         {changes(asStale), keeping, keeping, granted},
		"a stale absence":       {changes(asStale, asNegative), granted, granted, granted},
		"an expired value":      {changes(asGone), granted, granted, granted},
		"one from the future":   {changes(asFuture), granted, granted, granted},
		"an older schema":       {changes(reader, func(f *frame.Frame) { f.Schema-- }), granted, granted, granted},
		"a newer schema":        {changes(asNewer), result{StateNewer, true}, result{StateNewer, true}, result{StateNewer, true}},
		"a refresh":             {changes(reader), result{StateFound, true}, result{StateLeased, true}, keeping},
		"a reload":              {changes(asStale, reader), result{StateLeased, true}, result{StateLeased, true}, granted},
		"a write":               {changes(asStale, writer), result{StateWriting, true}, result{StateWriting, true}, granted},
		"an expired reload":     {changes(asStale, leasedUntil(LeaseToRead, -hour)), keeping, keeping, granted},
		"a reload beyond a TTL": {changes(asStale, leasedUntil(LeaseToRead, 11*hour)), keeping, keeping, granted},
		"a load":                {changes(asLease, reader), result{StateLeased, false}, result{StateLeased, false}, granted},
		"an expired load":       {changes(asLease, leasedUntil(LeaseToRead, -hour)), granted, granted, granted},
		"a load beyond its TTL": {changes(asLease, reader, func(f *frame.Frame) { f.FreshUntil = hour }), granted, granted, granted},
	} {
		for mode, want := range map[LeaseMode]result{LeaseToRead: test.read, LeaseToRefresh: test.refresh, LeaseToWrite: test.write} {
			s.put("k", test.changes...)
			r := s.ask(mode, "k")
			f := s.stored("k")
			equal(t, name+", to "+string(mode), result{r.State, f.Kind != frame.KindLease}, want)
			equal(t, "the token is stored", f.Lease == r.Granted.Token && f.Lease != frame.Token{}, want.state == StateGranted)
			equal(t, "the origin is inherited", r.Granted.Origin == 7, want == keeping)
		}
	}
}

func TestLease_ReplacesWhatTheReaderHasRejected(t *testing.T) {
	s := newTestStore(t, longLeases)
	for name, test := range map[string]struct {
		change func(*frame.Frame)
		want   State
	}{
		"a value":                  {func(*frame.Frame) {}, StateGranted},
		"under a reader's lease":   {leasedUntil(LeaseToRead, hour), StateGranted},
		"under a writer's lease":   {leasedUntil(LeaseToWrite, hour), StateWriting},
		"under an expired one":     {leasedUntil(LeaseToWrite, -hour), StateGranted},
		"under one beyond its TTL": {leasedUntil(LeaseToWrite, 11*hour), StateGranted},
	} {
		s.put("k", test.change)
		r := s.read("k")
		r.Reject()
		s.Lease(t.Context(), LeaseToRead, []*Request{r})
		s.is(r, test.want, name)
	}

	s.put("k")
	r := s.read("k")
	r.Reject()
	s.put("k", func(f *frame.Frame) { f.Payload = "newer" })
	s.Lease(t.Context(), LeaseToRead, []*Request{r})
	equal(t, "a value that has replaced it", s.is(r, StateFound, "the next value").frame.Payload, "newer")
	near(t, "its TTL", r.TTL(), time.Hour)

	s.putList(s.Prefix + "k")
	s.is(s.ask(LeaseToRead, "k"), StateGranted, "a list")
	s.counted("the list", counts{"WrongTypes": 1})
}

func TestLease_WaiterAnnouncesItselfToEachHolder(t *testing.T) {
	s := newTestStore(t, longLeases)
	awaited := func(mode LeaseMode) bool {
		s.ask(mode, "k")
		return s.stored("k").Flags == frame.FlagAwaited
	}
	s.put("k", asStale, asCompact)
	s.ask(LeaseToRead, "k")
	equal(t, "without a bus", awaited(LeaseToRead), false)
	equal(t, "it would announce itself", s.read("k").Unannounced, false)

	s.Waits = true
	equal(t, "with one, it would announce itself", s.read("k").Unannounced, true)
	equal(t, "a refresh", awaited(LeaseToRefresh), false)
	equal(t, "a read", awaited(LeaseToRead), true)
	equal(t, "another read", awaited(LeaseToRead), true)
	equal(t, "it would announce itself again", s.read("k").Unannounced, false)

	s.put("k", asStale, asAwaited, leasedUntil(LeaseToRead, -hour))
	equal(t, "the next holder", awaited(LeaseToRead), false)
	s.put("k", asStale, asNegative, leasedUntil(LeaseToRead, hour))
	equal(t, "an absence, which has no such flag", awaited(LeaseToRead), false)
}

func TestLease_KeyLivesAtLeastAsLongAsItsLease(t *testing.T) {
	s := newTestStore(t, longLeases)
	s.put("long", asStale)
	s.put("brief", asStale)
	s.server.Admin().Expire(t.Context(), s.Prefix+"brief", time.Hour)
	held := []HeldLease{s.ask(LeaseToRead, "long").Granted.Held(), s.ask(LeaseToRead, "brief").Granted.Held()}
	near(t, "a longer TTL", s.ttl("long"), 24*time.Hour)
	near(t, "a shorter one", s.ttl("brief"), 10*time.Hour)

	s.leaseMillis = "72000000"
	s.put("lost", asStale)
	held = append(held, HeldLease{key: s.Prefix + "lost", token: frame.Token{1}})
	renewal := s.KeepRenewed(t.Context(), held)
	renewal.renew()
	near(t, "the longer TTL after a renewal", s.ttl("long"), 24*time.Hour)
	near(t, "the shorter one", s.ttl("brief"), 20*time.Hour)
	near(t, "the lease", micros(s.stored("long").LeaseExpiry-s.now()), 20*time.Hour)
	equal(t, "a lost lease", s.stored("lost").LeaseExpiry, frame.Unused)

	renewal.Stop()
	renewal.Stop()
	s.commands()
	renewal.renew()
	equal(t, "commands after Stop", s.commands(), "")
}

func TestLease_OnlyAWriterContinuesTheTimeOfAWriter(t *testing.T) {
	s := newTestStore(t, longLeases)
	for name, test := range map[string]struct {
		changes []func(*frame.Frame)
		age     time.Duration
	}{
		"a writer's lease":            {changes(asLease, leasedUntil(LeaseToWrite, hour)), time.Hour},
		"a reader's lease":            {changes(asLease, leasedUntil(LeaseToRead, hour)), 0},
		"a stale value of a writer's": {changes(asStale, leasedUntil(LeaseToWrite, hour)), 0},
	} {
		s.put("k", test.changes...)
		s.ask(LeaseToWrite, "k")
		f := s.stored("k")
		near(t, name, micros(s.now()-f.LoadedAt), test.age)
		equal(t, "its unused expiry", f.Expires, frame.Unused)
	}
}

func TestLease_ReportsANewerEpoch(t *testing.T) {
	s := newTestStore(t, nil)
	for _, value := range []func(*frame.Frame){asGone, asWritten} {
		for epoch, want := range map[uint64]bool{1: false, 2: true} {
			s.put("k", value, func(f *frame.Frame) { f.Epoch = epoch })
			equal(t, "newer", s.ask(LeaseToWrite, "k").Granted.NewerEpoch, want)
		}
	}
}

func TestLease_UsesSetOnlyForAReadOfAnAbsentKey(t *testing.T) {
	s := newTestStore(t, longLeases)
	commands := func(mode LeaseMode, between func(), want State) string {
		t.Helper()
		r := s.read("k")
		between()
		s.commands()
		s.Lease(t.Context(), mode, []*Request{r})
		defer s.lose("k")
		s.is(r, want, string(mode))
		return s.commands()
	}
	equal(t, "a read", commands(LeaseToRead, func() {}, StateGranted), "set")
	equal(t, "a write", commands(LeaseToWrite, func() {}, StateGranted), "script")
	equal(t, "without the time", commands(LeaseToRead, s.redis.Clock.Forget, StateGranted), "script")
	equal(t, "a key that was filled since", commands(LeaseToRead, func() { s.put("k") }, StateFound), "set, script")
	s.put("k", asStale)
	equal(t, "a stale value", commands(LeaseToRead, func() {}, StateGranted), "script")
	equal(t, "a refusal", commands(LeaseToRead, func() { s.fail("set", errReply) }, StateUnknown), "set")
	equal(t, "errors", s.errors(), "set")
}

func TestLease_SecondAttemptTakesOverTheFirst(t *testing.T) {
	s := newTestStore(t, longLeases)
	r := s.read("k")
	// The first command runs, but its reply is lost.
	s.failWhen(func(command string) error {
		frame, isLease := strings.CutPrefix(command, "set "+r.Physical+" ")
		if !isLease {
			return nil
		}
		s.putText("k", frame[:headerBytes+len(r.Physical)])
		s.server.Admin().Expire(t.Context(), r.Physical, time.Hour)
		return io.ErrUnexpectedEOF
	})
	s.Lease(t.Context(), LeaseToRead, []*Request{r})
	s.redis.Deletes.Wait(time.Minute)
	equal(t, "the stored token", s.stored("k").Lease, s.is(r, StateGranted, "the second attempt").Granted.Token)
	equal(t, "the commands, which release the first lease", s.commands(), "get, set, script, script")

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	s.Lease(ctx, LeaseToRead, []*Request{r})
	s.is(r, StateUnknown, "a canceled request")
	equal(t, "its commands", s.commands(), "")

	s.errors()
	s.disconnect()
	s.ask(LeaseToRead, "k")
	equal(t, "a failed round trip is counted", strings.Contains(s.errors(), "lease"), true)
}

func TestShareLeases_ElectsOneWaiterAtATime(t *testing.T) {
	s := newTestStore(t, longLeases)
	holder := s.ask(LeaseToRead, "k")
	first, second := s.read("k"), s.read("k")
	share := func(requests ...*Request) int { return s.ShareLeases(t.Context(), requests, time.Hour) }
	equal(t, "elected", share(first, second), 1)
	equal(t, "its token", first.Granted.Token, holder.Granted.Token)

	s.Release(t.Context(), []HeldLease{first.Granted.Held()})
	equal(t, "the lease after it has given up", s.stored("k").Lease, holder.Granted.Token)
	s.fail("set", errReply)
	equal(t, "elected after a refusal", share(second), 0)
	s.tolerate()
	equal(t, "elected next", share(second), 1)
	s.disconnect()
	equal(t, "elected without Redis", share(first), 0)
	equal(t, "errors", s.errors(), "set, set")
}

func TestRelease_LeavesOnlyAValueThatMayBeServed(t *testing.T) {
	s := newTestStore(t, nil)
	messages := s.listen()
	for name, test := range map[string]struct {
		change      func(*frame.Frame)
		clear, kept bool
		message     string
	}{
		"a value":         {change: func(*frame.Frame) {}, kept: true},
		"with waiters":    {change: asAwaited, kept: true, message: "wake k"},
		"an outdated one": {change: asAwaited, clear: true, message: "wake k"},
		"an expired one":  {change: asGone},
		"only a lease":    {change: func(f *frame.Frame) { f.Kind, f.Payload = frame.KindLease, "" }},
	} {
		f := s.put("k", leasedUntil(LeaseToRead, hour), test.change)
		cleared := false
		held := HeldLease{key: f.Key, token: f.Lease, Clear: test.clear, Cleared: func() { cleared = true }}
		equal(t, name+": unconfirmed", len(s.Release(t.Context(), []HeldLease{held})), 0)
		equal(t, name+": Cleared was called", cleared, true)
		equal(t, name+": the message", messages(), test.message)
		equal(t, name+": kept", s.exists("k"), test.kept)
		if test.kept {
			f.Lease, f.LeaseExpiry, f.Flags = frame.Token{}, frame.Unused, 0
			equal(t, name+": the entry", s.stored("k"), f)
		}
	}
}

func TestRelease_FallsBackToADeleteIfItsScriptIsRefused(t *testing.T) {
	s := newTestStore(t, nil)
	for name, test := range map[string]struct {
		script, unlink error
		retried        bool
	}{
		"only the script is denied": {errDenied, nil, false},
		"both are denied":           {errDenied, errDenied, false},
		"both fail":                 {errReply, errReply, true},
	} {
		s.tolerate()
		held := s.ask(LeaseToWrite, "k").Granted.Held()
		s.failWhen(func(command string) error {
			if strings.HasPrefix(command, "unlink") {
				return test.unlink
			}
			return test.script
		})
		equal(t, name+": retried", len(s.Release(t.Context(), []HeldLease{held})) == 1, test.retried)
		equal(t, name+": the lease is left", s.exists("k"), test.unlink != nil)
	}
}

func TestReleaseUntil_StopsOnceNoRequestCanStillArrive(t *testing.T) {
	s := newTestStore(t, func(c *Settings) { c.LeaseTTL = time.Millisecond })
	releases := func(end time.Duration, held HeldLease) int {
		held.key = s.Prefix + "k"
		s.commands()
		s.releaseUntil(t.Context(), time.Now().Add(end), []HeldLease{held})
		return strings.Count(s.commands(), "script")
	}
	equal(t, "a lease that is gone", releases(time.Hour, HeldLease{token: frame.Token{1}}), 1)
	equal(t, "one that never arrives", releases(time.Hour, HeldLease{token: frame.Token{1}, inTransit: true}), len(transitPauses))
	equal(t, "that after its TTL", releases(-time.Hour, HeldLease{token: frame.Token{1}, inTransit: true}), 1)
	equal(t, "one that has arrived", releases(time.Hour, HeldLease{token: s.put("k", leasedUntil(LeaseToRead, hour)).Lease, inTransit: true}), 1)
}

func TestAbandon_RetriesUntilTheReleaseIsConfirmed(t *testing.T) {
	s := newTestStore(t, func(c *Settings) { c.LeaseTTL = time.Hour })
	f := s.put("k", asLease, leasedUntil(LeaseToRead, hour))
	refusing := true
	s.failWhen(func(command string) error {
		if !refusing {
			return nil
		}
		refusing = !strings.HasPrefix(command, "unlink") // it ends the first attempt
		return errReply
	})
	s.Abandon(t.Context(), []HeldLease{{key: f.Key, token: f.Lease, inTransit: true}})
	redistest.Eventually(t, "the lease is released", func() bool { return !s.exists("k") })
}
