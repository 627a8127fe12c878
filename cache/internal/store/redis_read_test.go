package store

import (
	"context"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache/internal/frame"
	"github.com/go-nearside/nearside/internal/servertime"
	"github.com/go-nearside/nearside/internal/transport"
)

func TestRead_ClassifiesAnEntryByItsTimes(t *testing.T) {
	type result struct {
		state State
		stale bool
	}
	s := newTestStore(t, nil)
	for name, test := range map[string]struct {
		changes        []func(*frame.Frame)
		timed, untimed result // with and without the server's time
	}{
		"a fresh value":       {nil, result{StateFound, false}, result{StateMiss, true}},
		"a stale value":       {changes(asStale), result{StateMiss, true}, result{StateMiss, true}},
		"a stale absence":     {changes(asStale, asNegative), result{StateMiss, false}, result{StateMiss, false}},
		"an expired value":    {changes(asGone), result{StateMiss, false}, result{StateMiss, true}},
		"one from the future": {changes(asFuture), result{StateMiss, true}, result{StateMiss, true}},
		"a reload":            {changes(asStale, leasedUntil(LeaseToRead, hour)), result{StateLeased, true}, result{StateMiss, true}},
		"a write":             {changes(asStale, leasedUntil(LeaseToWrite, hour)), result{StateWriting, false}, result{StateMiss, true}},
		"an expired write":    {changes(asStale, leasedUntil(LeaseToWrite, -hour)), result{StateMiss, true}, result{StateMiss, true}},
		"no token":            {changes(asStale, func(f *frame.Frame) { f.LeaseExpiry = frame.FarFuture }), result{StateMiss, true}, result{StateMiss, true}},
		"a load":              {changes(asLease, leasedUntil(LeaseToRead, hour)), result{StateLeased, false}, result{StateLeased, false}},
		"an expired load":     {changes(asLease, leasedUntil(LeaseToRead, -hour)), result{StateMiss, false}, result{StateLeased, false}},
	} {
		s.put("k", test.changes...)
		r := s.read("k")
		equal(t, name, result{r.State, r.Stale}, test.timed)
		future := name == "one from the future"
		equal(t, name+": the time is doubted", !s.redis.Clock.Reading().Known, future)
		if r.Stale {
			equal(t, name+": its stale period is unknown", r.StaleEnd(time.Hour) == 0, future)
			equal(t, name+": it has one without a limit", r.StaleEnd(0), 0)
		}

		s.redis.Clock.Forget()
		s.Read(t.Context(), []*Request{r}, ReadOptions{})
		equal(t, name+", untimed", result{r.State, r.Stale}, test.untimed)
	}
}

func TestRead_FindsOnlyWhatAPendingDeleteSpares(t *testing.T) {
	s := newTestStore(t, nil)
	s.put("loaded")
	s.put("written", asWritten)
	for key, want := range map[string]State{"loaded": StateUnknown, "written": StateFound} {
		r := &Request{Physical: s.Prefix + key, Epoch: 1, Cutoff: Cutoff{Extent: UpToTime(1)}}
		s.Read(t.Context(), []*Request{r}, ReadOptions{})
		s.is(r, want, key)
	}
}

// The removal was made a minute ago, on a server whose clock was an hour ahead of this one.
func TestRead_AgreesWithAReplayFromAServerWhoseClockWasAhead(t *testing.T) {
	s := newTestStore(t, func(c *Settings) { c.Authoritative = true })
	now := s.now()
	listedAt := now - 1
	cutoff := Cutoff{Extent: UpToTime(now + hour), Replayed: s.redis.Clock.Now().Add(-time.Minute), IDs: string(AppendID(nil, listedAt))}
	for key, test := range map[string]struct {
		written servertime.Server
		want    State
	}{
		"after the removal":  {now, StateFound},
		"before the removal": {now - hour/2, StateUnknown},
		"the removed value":  {listedAt, StateUnknown},
	} {
		s.put(key, asWritten, func(f *frame.Frame) { f.LoadedAt = test.written })
		single := &Request{Physical: s.Prefix + key, Epoch: 1, Cutoff: cutoff}
		s.Read(t.Context(), []*Request{single}, ReadOptions{})
		s.is(single, test.want, key)

		batched := &Request{Physical: s.Prefix + key, Epoch: 1, Cutoff: cutoff}
		s.redis.ReadBatches(t.Context(), []Batch{{Store: s.redisStore}, {Store: s.redisStore, Requests: []*Request{batched}}})
		s.is(batched, test.want, key+", with another cache")

		s.mustDelete([]Cutoff{cutoff}, key)
		equal(t, key+": the replay spares it", s.exists(key), test.want == StateFound)
	}
}

func TestRead_FailureLeavesNoEarlierAnswer(t *testing.T) {
	s := newTestStore(t, nil)
	s.put("k")
	refused, unsent := s.read("k"), s.read("k")
	s.fail("get", errReply)
	s.ReadOrLease(t.Context(), refused, false)
	s.is(refused, StateUnknown, "a refused read")
	s.disconnect()
	s.Read(t.Context(), []*Request{unsent}, ReadOptions{})
	s.is(unsent, StateUnknown, "an unsent read")
	equal(t, "errors", s.errors(), "get or mget, get or mget")

	s.redis.Clock.Forget()
	s.read("k")
	equal(t, "errors of a read that needs the time", strings.HasPrefix(s.errors(), "time"), true)
}

// highestEpoch records the epochs that a store reports.
type highestEpoch struct{ seen uint64 }

func (h *highestEpoch) Observe(epoch uint64) { h.seen = epoch }
func (h *highestEpoch) Seen() uint64         { return h.seen }

func TestRead_LearnsAHigherEpochOnlyFromItsOwnEntries(t *testing.T) {
	higher := func(f *frame.Frame) { f.Epoch = 2 }
	for name, test := range map[string]struct {
		changes []func(*frame.Frame)
		want    uint64
	}{
		"the same epoch": {nil, 0},
		"a higher one":   {changes(higher), 2},
		"another type":   {changes(higher, func(f *frame.Frame) { f.Shape = frame.NewShape("other") }), 0},
		"another key":    {changes(higher, func(f *frame.Frame) { f.Key = "other" }), 0},
	} {
		epochs := new(highestEpoch)
		s := newTestStore(t, func(c *Settings) { c.Epochs = epochs })
		s.put("k", test.changes...)
		s.read("k")
		equal(t, name, epochs.seen, test.want)
	}
}

func TestReadOrLease_LeasesWhileMostReadsMiss(t *testing.T) {
	s := newTestStore(t, longLeases)
	s.put("hit")
	read := func(key string) (state State, commands string) {
		s.lose("absent")
		r := &Request{Physical: s.Prefix + key, Epoch: 1}
		s.commands()
		s.ReadOrLease(t.Context(), r, false)
		return r.State, s.commands()
	}
	expect := func(what, key string, times int, state State, commands string) {
		t.Helper()
		for range times {
			gotState, gotCommands := read(key)
			equal(t, what, gotState, state)
			equal(t, what, gotCommands, commands)
		}
	}

	expect("the first misses", "absent", likelyMissScore, StateMiss, "get")
	expect("later ones", "absent", 2*maxMissScore, StateGranted, "set")
	expect("the first hits", "hit", 3, StateFound, "set")
	expect("later ones", "hit", 1, StateFound, "get")

	s.misses.score.Store(maxMissScore)
	s.redis.Clock.Forget()
	expect("without the time", "absent", 1, StateMiss, "get")
	s.now()
	expect("the read after that", "absent", 1, StateMiss, "get")

	s.misses.score.Store(maxMissScore)
	s.misses.observe(StateUnknown)
	expect("after a failure", "absent", 1, StateMiss, "get")
}

func TestReadOrLease_FallsBackToGet(t *testing.T) {
	for name, test := range map[string]struct {
		err            error
		counted, again string // again has the commands of the next read
	}{
		"a syntax error":    {transport.ScriptError("ERR syntax error"), "set with nx and get", "set, get"},
		"failed snapshots":  {transport.ScriptError("MISCONF injected"), "set with nx and get", "set, get"},
		"a denied command":  {errDenied, "set with nx and get", "set, get"},
		"a lost connection": {io.ErrUnexpectedEOF, "set with nx and get", ""},
	} {
		s := newTestStore(t, nil)
		s.put("k")
		s.fail("set ", test.err)
		read := func() string {
			r := &Request{Physical: s.Prefix + "k", Epoch: 1}
			s.commands()
			s.ReadOrLease(t.Context(), r, true)
			s.redis.Deletes.Wait(time.Minute)
			s.is(r, StateFound, name)
			return s.commands()
		}
		equal(t, name+": a lease that it may have taken is released", strings.Contains(read(), "script"), transport.Unknown(test.err))
		equal(t, name+": errors", s.errors(), test.counted)
		if test.again != "" {
			equal(t, name+": the next read", read(), test.again)
		}
	}
}

func TestCompanion_IsValidWhileTheNewerEntryIsStored(t *testing.T) {
	for name, newer := range map[string]func(s *testStore, id uint64){
		"a newer schema": func(s *testStore, id uint64) { s.put("k", asNewer, func(f *frame.Frame) { f.Fill = id }) },
		"a newer format": func(s *testStore, id uint64) { s.putText("k", "\x9fNS9"+strings.Repeat("x", int(id))) },
	} {
		s := newTestStore(t, nil)
		messages := s.listen()
		newer(s, 1)
		r := s.is(s.read("k"), StateMiss, name)
		s.Lease(t.Context(), LeaseToWrite, []*Request{r})
		equal(t, "the fill", s.fill("value", r), nil)
		equal(t, "its message", messages(), "keys k")

		single, batched := &Request{Physical: r.Physical, Epoch: 1}, &Request{Physical: r.Physical, Epoch: 1}
		s.ReadOrLease(t.Context(), single, false)
		s.redis.ReadBatches(t.Context(), []Batch{{Store: s.redisStore}, {Store: s.redisStore, Requests: []*Request{batched}}})
		for _, found := range []*Request{s.read("k"), single, batched} {
			equal(t, "it is a companion", s.is(found, StateFound, name).IsCompanion(), true)
		}
		equal(t, "a swap of it", s.swapTo(single, func(*Swap) {}).Err, ErrNewer)

		newer(s, 2)
		s.is(s.read("k"), StateMiss, "after another entry")
		s.lose("k")
		s.Read(t.Context(), []*Request{single}, ReadOptions{})
		equal(t, "a request that is used again is a companion", single.IsCompanion(), false)
	}
}

func TestCompanion_IsNotUsedDuringAWrite(t *testing.T) {
	s := newTestStore(t, nil)
	s.put("k", asNewer, leasedUntil(LeaseToWrite, hour))
	s.is(s.read("k"), StateNewer, "during a write")
}

func TestReadBatches_AppliesTheOptionsOfAnyBatch(t *testing.T) {
	s := newTestStore(t, nil)
	s.put("k")
	read := func(first ReadOptions) State {
		r := &Request{Physical: s.Prefix + "k", Epoch: 1}
		s.redis.Clock.Forget()
		placeholders := WithPlaceholders(s.redisStore, true, time.Hour, nil)
		s.redis.ReadBatches(t.Context(), []Batch{{Store: s.redisStore, Options: first}, {Store: placeholders, Requests: []*Request{r}}})
		return r.State
	}
	equal(t, "without the time", read(ReadOptions{}), StateMiss)
	equal(t, "Final", read(ReadOptions{Final: true}), StateFound)
	equal(t, "failing tags", read(ReadOptions{Tags: func(context.Context, ...*transport.Command) error { return errReply }}), StateUnknown)
}

func TestRead_FinalAsksTheNodeIfTheEstimateOfItsClockIsUseless(t *testing.T) {
	for name, test := range map[string]struct {
		change func(*frame.Frame)
		script error
		want   State
	}{
		"a fresh entry":       {change: func(*frame.Frame) {}, want: StateFound},
		"an absence":          {change: func(f *frame.Frame) { f.Kind, f.Payload = frame.KindNegative, "" }, want: StateFound},
		"an expired entry":    {change: asStale, want: StateMiss},
		"one from the future": {change: asFuture, want: StateMiss},
		"one of unknown age":  {change: func(*frame.Frame) {}, script: errReply, want: StateUnknown},
	} {
		s := newTestStore(t, nil)
		s.put("k", test.change)
		s.failWhen(func(command string) error {
			if strings.HasPrefix(command, "evalsha") {
				return test.script
			}
			s.redis.Clock.Forget() // as a failover does
			return nil
		})
		equal(t, name, s.read("k").State, test.want)
	}
}

func TestInspect_ReportsTimesAndLiveLeases(t *testing.T) {
	s := newTestStore(t, nil)
	inspect := func(changes ...func(*frame.Frame)) Description {
		s.put("k", changes...)
		found, err := s.Inspect(t.Context(), &Request{Physical: s.Prefix + "k", Epoch: 1})
		equal(t, "the error", err, nil)
		return found
	}
	leases := func(d Description) [2]bool { return [2]bool{d.Loading, d.Writing} }

	entry := inspect()
	near(t, "the age", entry.Age, time.Hour)
	near(t, "the freshness", entry.FreshFor, time.Hour)
	near(t, "the stale period", entry.StaleFor, 2*time.Hour)
	equal(t, "a load", leases(inspect(leasedUntil(LeaseToRead, hour))), [2]bool{true, false})
	equal(t, "a write", leases(inspect(leasedUntil(LeaseToWrite, hour))), [2]bool{false, true})
	equal(t, "an expired lease", leases(inspect(leasedUntil(LeaseToRead, -hour))), [2]bool{})
	equal(t, "no token", leases(inspect(func(f *frame.Frame) { f.LeaseExpiry = frame.FarFuture })), [2]bool{})
	equal(t, "a damaged entry is timed", inspect(func(f *frame.Frame) { f.Kind = '?' }).Timed, false)
	equal(t, "an entry is timed without the time", inspect(func(*frame.Frame) { s.redis.Clock.Forget() }).Timed, false)
}

func TestPayload_TellsNilFromEmptyAndFromCompressed(t *testing.T) {
	s := newTestStore(t, func(c *Settings) { c.CompressAbove = 100 })
	digests := map[uint64]bool{}
	for name, test := range map[string]struct {
		change     func(*Fill)
		hasValue   bool
		compressed bool
	}{
		"absent":        {change: func(f *Fill) { f.Payload, f.Entry.Negative = nil, true }},
		"nil":           {change: func(f *Fill) { f.Payload, f.Nil = nil, true }},
		"empty":         {change: func(f *Fill) { f.Payload = nil }, hasValue: true},
		"below a limit": {change: func(f *Fill) { f.Payload = make([]byte, 99) }, hasValue: true},
		"at the limit":  {change: func(f *Fill) { f.Payload = make([]byte, 100) }, hasValue: true, compressed: true},
	} {
		sent := s.fillWith(s.ask(LeaseToWrite, "k"), test.change)
		found := s.read("k")
		payload, hasValue, err := found.Payload()
		equal(t, name+": the error", err, nil)
		equal(t, name+": it has a value", hasValue, test.hasValue)
		equal(t, name+": the payload", string(payload), string(sent.Payload))
		equal(t, name+": it is compressed", len(found.frame.Payload) < len(payload), test.compressed)
		equal(t, name+": the digest", found.Digest(payload), sent.Digest(sent.Entry.Negative))
		digests[found.Digest(payload)] = true
	}
	equal(t, "distinct digests", len(digests), 5)

	_, flags := newTestStore(t, nil).compressor.compress(make([]byte, 1000))
	equal(t, "the flags without CompressAbove", flags, 0)
}

func TestNewStore_WaitersNeedABus(t *testing.T) {
	s := newTestStore(t, nil)
	waits := func(wanted bool) bool {
		return s.redis.NewStore(Settings{Layout: s.Layout, Counters: s.Counters, Waits: wanted}).(*redisStore).Waits
	}
	equal(t, "the state without a bus", s.redis.BusState(), BusDisabled)
	equal(t, "waiters announce themselves", waits(true), false)
	s.listen()
	equal(t, "the state with one", s.redis.BusState(), BusLive)
	equal(t, "they do with and without LeaseWait", [2]bool{waits(true), waits(false)}, [2]bool{true, false})
}
