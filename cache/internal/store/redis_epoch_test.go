package store

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache/internal/frame"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/slot"
	"github.com/go-nearside/nearside/internal/transport"
)

// Epochs that are later than the server's time.
const (
	future        = 1 << 52
	futureInitial = future + initialEpochStep
)

func (t *testStore) putEpoch(text any) { t.server.Admin().Set(t.t.Context(), t.EpochKey, text, 0) }

func (t *testStore) epochAt(key string) uint64 {
	epoch, _ := t.server.Admin().Get(t.t.Context(), key).Uint64()
	return epoch
}

func TestEpochScript_NeverGoesBack(t *testing.T) {
	for _, test := range []struct {
		mode         string
		stored, seen uint64 // 0 for none
		want         uint64
	}{
		{epochRead, future + 5, future + 9, future + 5},
		{epochRead, 0, future + 5, future + 6},
		{epochRead, 0, futureInitial - 1, futureInitial + 1},
		{epochAdvance, future + 5, 1, future + 6},
		{epochAdvance, future + 5, future + 9, future + 10},
		{epochAdvance, futureInitial - 1, 0, futureInitial + 1},
		{epochRestore, future + 5, 1, future + 5},
		{epochRestore, future + 5, futureInitial, futureInitial},
		{epochRestore, 0, future + 5, future + 6},
	} {
		s := newTestStore(t, func(c *Settings) { c.Epochs = &highestEpoch{test.seen} })
		messages := s.listen()
		if test.stored != 0 {
			s.putEpoch(test.stored)
		}
		epoch, err := s.epochKeeper.runScript(t.Context(), s.redis.Write.Do, test.mode, s.publisher.allMessage(0))
		equal(t, "the error", err, nil)
		equal(t, fmt.Sprintf("%+v", test), [2]uint64{epoch, s.epochAt(s.EpochKey)}, [2]uint64{test.want, test.want})
		equal(t, "it is published", messages() == "all", test.mode != epochRead || test.stored == 0)
	}
}

func TestEpoch_OnlyThatOfANewCacheIsInitial(t *testing.T) {
	for name, test := range map[string]struct {
		prepare func(*testStore)
		seen    uint64
		initial bool
	}{
		"a new cache":    {prepare: func(*testStore) {}, initial: true},
		"a lost epoch":   {prepare: func(*testStore) {}, seen: 1},
		"text":           {prepare: func(s *testStore) { s.putEpoch("12 monkeys") }},
		"zero":           {prepare: func(s *testStore) { s.putEpoch("0") }},
		"a large number": {prepare: func(s *testStore) { s.putEpoch(uint64(frame.MaxEpoch + 2)) }},
		"a long number":  {prepare: func(s *testStore) { s.putEpoch(strings.Repeat("9", 30)) }},
		"a list":         {prepare: func(s *testStore) { s.putList(s.EpochKey) }},
	} {
		s := newTestStore(t, func(c *Settings) { c.Epochs = &highestEpoch{test.seen} })
		test.prepare(s)
		epoch, ok := s.Epoch(t.Context(), nil)

		equal(t, name+": it was read", ok, true)
		near(t, name+": its time", micros(TimeOf(epoch)-s.now()), 0)
		equal(t, name+": it is initial", isInitialEpoch(epoch), test.initial)
	}
}

func TestEpoch_RepairsWhatAnotherProcessCouldNotKnow(t *testing.T) {
	onlyCopies := func(s *testStore) { s.epochKeeper.onlyCopies = true }
	for name, test := range map[string]struct {
		stored, seen, want uint64
		prepare            func(*testStore)
	}{
		"a higher epoch":                {future + 9, future + 5, future + 9, func(*testStore) {}},
		"one that a failover has lost":  {future + 5, future + 9, future + 9, func(*testStore) {}},
		"that, if the repair fails":     {future + 5, future + 9, future + 5, func(s *testStore) { s.fail("evalsha", errReply) }},
		"the first that it sees":        {futureInitial, 0, futureInitial, func(*testStore) {}},
		"a recreated one":               {futureInitial, future + 5, futureInitial + 1, func(*testStore) {}},
		"that, if the repair fails too": {futureInitial, future + 5, 0, func(s *testStore) { s.fail("evalsha", errReply) }},
		"that, for only copies":         {futureInitial, future + 5, futureInitial, onlyCopies},
		"an unreadable one":             {future + 5, 0, 0, func(s *testStore) { s.fail("get", errReply) }},
	} {
		s := newTestStore(t, func(c *Settings) { c.Epochs = &highestEpoch{test.seen} })
		s.putEpoch(test.stored)
		test.prepare(s)
		epoch, ok := s.Epoch(t.Context(), nil)
		equal(t, name, epoch, test.want)
		equal(t, name+": it was read", ok, test.want != 0)
		equal(t, name+": an error was counted", s.errors() != "", s.faults.decide != nil)
	}
}

func TestEpoch_FullServerHasNone(t *testing.T) {
	s := newPrivateStore(t)
	s.putEpoch(future)
	s.exhaustMemory()
	epoch, err := s.AdvanceEpoch(t.Context(), s.redis.Write.Do, false)
	equal(t, "the result of InvalidateAll", [2]any{epoch, err}, [2]any{uint64(0), nil})
	equal(t, "the stored epoch", s.epochAt(s.EpochKey), 0)
	equal(t, "an error was counted", s.errors() != "", true)
	_, ok := s.Epoch(t.Context(), nil)
	equal(t, "an epoch can be read", ok, false)
}

// newClusteredStore returns a store that treats the shared server as a cluster.
func newClusteredStore(t *testing.T) *testStore {
	s := newTestStore(t, nil)
	s.redis.Topology = &transport.Topology{Clustered: true}
	return s
}

// failCopies fails the commands on the first n copies of the epoch.
func (t *testStore) failCopies(n int, err error) {
	t.failWhen(func(command string) error {
		if slices.ContainsFunc(EpochCopyKeys(t.Layout)[:n], func(key string) bool { return strings.Contains(command, key) }) {
			return err
		}
		return nil
	})
}

func TestEpochCopies_AreSpreadOverTheSlots(t *testing.T) {
	keys := EpochCopyKeys(newTestStore(t, nil).Layout)
	equal(t, "copies", len(keys), epochCopies)
	for i, key := range keys {
		equal(t, "the part of the slots", slot.Of(key)*epochCopies/slot.Count, i)
	}
}

func TestEpochCopies_InvalidateAllNeedsAMajority(t *testing.T) {
	for name, test := range map[string]struct {
		failed    int
		err       error
		confirmed bool
	}{
		"a majority":     {epochCopies/2 - 1, errReply, true},
		"half":           {epochCopies / 2, errReply, false},
		"a limiting ACL": {epochCopies, errDenied, false},
	} {
		s := newClusteredStore(t)
		messages := s.listen()
		s.failCopies(test.failed, test.err)
		epoch, err := s.AdvanceEpoch(t.Context(), s.redis.Write.Do, false)
		equal(t, name+": confirmed", err == nil, test.confirmed)
		equal(t, name+": the messages", messages(), "all")
		equal(t, name+": the last copy was written", s.epochAt(EpochCopyKeys(s.Layout)[epochCopies-1]) == epoch, test.failed < epochCopies)
	}

	s := newClusteredStore(t)
	s.tolerate()
	equal(t, "a failed round trip is confirmed", s.epochKeeper.writeCopies(t.Context(), failingSender, 1), false)
	equal(t, "it is counted", s.errors() != "", true)
	_, err := s.AdvanceEpoch(t.Context(), s.redis.Write.Do, false)
	equal(t, "the error without a bus", err, nil)
	_, err = s.AdvanceEpoch(t.Context(), failingSender, false)
	equal(t, "the error without Redis", err, errReply)
}

func TestEpochCopies_OnlyRise(t *testing.T) {
	s := newClusteredStore(t)
	keys, admin := EpochCopyKeys(s.Layout), s.server.Admin()
	admin.Set(t.Context(), keys[0], 9, 0)
	admin.Set(t.Context(), keys[1], 1, 0)
	admin.Set(t.Context(), keys[2], "text", 0)
	s.putList(keys[3])
	s.epochKeeper.writeCopies(t.Context(), s.redis.Write.Do, 5)
	for i, want := range []uint64{9, 5, 5, 5, 5} {
		equal(t, "copy "+strconv.Itoa(i), s.epochAt(keys[i]), want)
	}
}

func TestEpochCopies_HalfOfThemReplaceTheEpoch(t *testing.T) {
	s := newClusteredStore(t)
	keys, admin := EpochCopyKeys(s.Layout), s.server.Admin()
	for i, text := range []any{5, 9, 5, 5, 5, 5, 5, "text", uint64(frame.MaxEpoch + 1)} {
		admin.Set(t.Context(), keys[i], text, 0)
	}
	read := func() (uint64, bool) { return s.epochKeeper.check(t.Context(), "", errReply, 0) }
	s.tolerate()
	_, ok := read()
	equal(t, "fewer suffice", ok, false)

	admin.Set(t.Context(), keys[9], 5, 0)
	epoch, ok := read()
	equal(t, "the epoch from half", [2]any{epoch, ok}, [2]any{uint64(9), true})
	s.redis.Topology = new(transport.Topology)
	_, ok = read()
	equal(t, "they are used without a cluster", ok, false)
}

func TestEpochCopies_AreWrittenOnceForEachEpochThatIsRead(t *testing.T) {
	s := newClusteredStore(t)
	first := EpochCopyKeys(s.Layout)[0]
	scripts := func(ctx context.Context) int {
		s.Epoch(ctx, nil)
		s.redis.Retries.Wait(time.Minute)
		return strings.Count(s.commands(), "script")
	}
	s.putEpoch(future + 1)
	equal(t, "scripts for a new epoch", scripts(t.Context()), epochCopies)
	equal(t, "scripts for the same one", scripts(t.Context()), 0)

	s.putEpoch(future + 2)
	s.fail(fmt.Sprint(future+2), errReply)
	s.Epoch(t.Context(), nil)
	redistest.Eventually(t, "the copies have failed", func() bool { return s.errors() != "" })
	s.faults.set(nil)
	redistest.Eventually(t, "they are written again", func() bool { return s.epochAt(first) == future+2 })
	s.redis.Retries.Wait(time.Minute)

	s.putEpoch(future + 3)
	s.fail(fmt.Sprint(future+3), errReply)
	s.Epoch(t.Context(), nil)
	s.putEpoch(future + 4)
	s.Epoch(t.Context(), nil)
	equal(t, "retries of a replaced epoch", s.redis.Retries.Wait(10*time.Second), 0)
}
