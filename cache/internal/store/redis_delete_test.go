package store

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/servertime"
	"github.com/go-nearside/nearside/internal/transport"
)

// failingSender fails every round trip.
func failingSender(context.Context, ...*transport.Command) error { return errReply }

func TestDelete_PublishesTheKeysOfEachScriptTogether(t *testing.T) {
	s := newTestStore(t, nil)
	messages := s.listen()
	before := s.now()
	s.commands()
	near(t, "the time for a replay", micros(s.mustDelete(nil, "k")[0].Removal.Extent.Time()-before), 0)
	equal(t, "the commands for one key", s.commands(), "script")
	s.mustDelete(nil, "a", "b")
	equal(t, "the messages", messages(), "keys k, keys a b")

	third := strings.Repeat("k", maxMessageKeyBytes/3)
	s.mustDelete(nil, third+"1", third+"2", third+"3")
	equal(t, "messages for long keys", strings.Count(messages(), "keys"), 2)
}

func TestDelete_SplitsAScriptWhoseKeysAreRefusedTogether(t *testing.T) {
	for name, refusal := range map[string]error{"CROSSSLOT": transport.ScriptError("CROSSSLOT injected"), "NOPERM": errDenied} {
		s := newTestStore(t, nil)
		s.put("a")
		s.put("b")
		s.fail(strings.Join(s.physical("a", "b"), " "), refusal)
		s.mustDelete(nil, "a", "b")
		equal(t, name+": a key is left", s.exists("a") || s.exists("b"), false)
		equal(t, name+": it is remembered", s.redis.Topology.MultiKey.CrossSlot(), name == "CROSSSLOT")

		s.fail(s.Prefix+"a", refusal)
		outcomes, _ := s.Delete(t.Context(), s.redis.Write.Do, s.physical("a", "b"), nil)
		equal(t, name+": the errors of a single key", [2]error{outcomes[0].Err, outcomes[1].Err}, [2]error{refusal, nil})
	}
}

func TestDelete_CountsAFailedRoundTrip(t *testing.T) {
	s := newTestStore(t, nil)
	s.tolerate()
	for label, keys := range map[string][]string{"delete": {"k"}, "evalsha": {"a", "b"}} {
		_, err := s.Delete(t.Context(), failingSender, s.physical(keys...), nil)
		equal(t, "the error", err, errReply)
		equal(t, "errors", strings.Count(s.errors(), label), 1)
	}
}

func TestMarkers_WriteWithoutItsMarkerFails(t *testing.T) {
	s := newTestStore(t, withLag)
	s.fail(s.MarkerKey(s.Prefix+"k"), errReply)

	s.put("k")
	outcomes, _ := s.Delete(t.Context(), s.redis.Write.Do, s.physical("k"), nil)
	equal(t, "the result of a delete", outcomes[0].Err, errReply)
	equal(t, "its key is left", s.exists("k"), false)
	equal(t, "errors", s.errors(), "set")

	equal(t, "an Add", s.swapTo(s.read("k"), func(*Swap) {}).Err, errReply)
	equal(t, "an offer, which needs none", s.swapTo(s.read("k"), loaded).Err, nil)
	equal(t, "a Set", s.fill("value", s.ask(LeaseToWrite, "k")), errReply)
	s.counted("the failures", counts{"Fills": 1, "FillErrors": 2})
}

func TestMarkers_UnknownCountsAsJustNow(t *testing.T) {
	s := newTestStore(t, withLag)
	s.fail(s.MarkerKey(s.Prefix+"k"), errReply)
	until := s.LagEnds(t.Context(), s.physical("k", "other"))
	near(t, "the marker of a key", time.Duration(until[0]), time.Hour)
	equal(t, "that of another", until[1], 0)
	equal(t, "errors", s.errors(), "pttl")

	s.disconnect()
	_, all := s.redis.NewTagSet(s.Prefix+"tags", 16).LagEnds(t.Context(), 0, []uint64{1}, time.Hour, 5)
	equal(t, "that of all tags", all, servertime.Client(5).Add(time.Hour))
}

func TestScripts_ReportAMessageThatMayNotBePublished(t *testing.T) {
	s := newPrivateStore(t)
	s.listen()
	s.now()
	s.restrict("-publish")
	unpublished := func(what string, err error) {
		t.Helper()
		if !errors.Is(err, ErrUnpublished) {
			t.Errorf("%s: got %v", what, err)
		}
	}

	outcomes, _ := s.Delete(t.Context(), s.redis.Write.Do, s.physical("k"), nil)
	unpublished("a delete", outcomes[0].Err)
	unpublished("a swap", s.swapTo(s.read("k"), func(*Swap) {}).Err)
	_, err := s.AdvanceEpoch(t.Context(), s.redis.Write.Do, false)
	unpublished("a new epoch", err)
	withEachFillScript(s, func(fill func(*Request, func(*Fill)) *Fill) {
		unpublished("a Set", fill(s.ask(LeaseToWrite, "k"), func(*Fill) {}).Err)
		s.lose("loaded")
		lease := s.ask(LeaseToRead, "loaded")
		s.ask(LeaseToRead, "loaded")
		equal(t, "a load with a waiter", fill(lease, func(*Fill) {}).Err, nil)
	})
	equal(t, "unpublished messages", s.Counters.Unpublished.Load(), 7)
}

func TestScripts_FailIfTheyMayNotReadTheirKey(t *testing.T) {
	s := newPrivateStore(t)
	lease, absent := s.ask(LeaseToRead, "k"), s.read("absent")
	s.restrict("-get", "-getrange", "-zscore")
	fails := func(what string, err error) {
		t.Helper()
		if transport.Classify(err) != transport.Denied {
			t.Errorf("%s: got %v", what, err)
		}
	}

	s.is(s.ask(LeaseToWrite, "k"), StateUnknown, "a lease")
	withEachFillScript(s, func(fill func(*Request, func(*Fill)) *Fill) { fails("a fill", fill(lease, func(*Fill) {}).Err) })
	fails("a swap", s.swapTo(absent, func(*Swap) {}).Err)
	outcomes, _ := s.Delete(t.Context(), s.redis.Write.Do, s.physical("k"), []Cutoff{{Extent: UpToTime(1)}})
	fails("a delete with a cutoff", outcomes[0].Err)
	_, err := s.AdvanceEpoch(t.Context(), s.redis.Write.Do, false)
	fails("a new epoch", err)
	_, err = s.redis.NewTagSet(s.Prefix+"tags", 16).Lookup(t.Context(), 0, nil)
	fails("the tags", err)
	equal(t, "the lease is left", s.exists("k"), true)
}

func TestPublishSeparately_SendsWhatAScriptCouldNot(t *testing.T) {
	s := newTestStore(t, nil)
	messages := s.listen()
	logs := new(redistest.Log)
	s.redis.Log = slog.New(slog.NewTextHandler(logs, nil))
	// run returns the result of a script with a reply.
	run := func(key string, reply ...any) error {
		command := transport.NewCommand(t.Context(), "script")
		send := func(ctx context.Context, commands ...*transport.Command) error {
			if commands[0] != command {
				return s.redis.Write.Do(ctx, commands...)
			}
			command.SetVal(reply)
			return nil
		}
		s.redis.send(t.Context(), send, []*transport.Command{command}, []message{s.redis.Bus.PrepareWake(s.Name, key)})
		return s.publisher.published(reply)
	}
	const refusal = "ERR This Redis command is not allowed from script"

	equal(t, "a published message", run("a", int64(1), int64(1), ""), nil)
	equal(t, "a refused one", run("b", int64(1), int64(1), refusal), nil)
	equal(t, "one that the script has completed", run("c", int64(1), int64(1), refusal, int64(1), s.redis.Bus.PrepareWake(s.Name, "completed").Payload), nil)
	equal(t, "the messages", messages(), "wake b, wake completed")
	equal(t, "warnings", logs.Count("nearside: "), 1)

	s.fail("publish", errDenied)
	if err := run("d", int64(1), int64(1), refusal); !errors.Is(err, ErrUnpublished) || !errors.Is(err, errDenied) {
		t.Errorf("after a second refusal: %v", err)
	}
}

func TestAnnounceRepair_RenewsTheClaimEvenWithoutABus(t *testing.T) {
	s := newTestStore(t, nil)
	s.AnnounceRepair(t.Context(), s.redis.Write.Do, []Repair{{Physical: s.Prefix + "k"}}, time.Hour)
	equal(t, "another process wins", s.ClaimRepair(t.Context(), s.redis.Write.Do, time.Hour), false)
}

func TestReply_RejectsAnythingButNumbers(t *testing.T) {
	s := newTestStore(t, nil)
	s.tolerate()
	for _, reply := range []any{"text", []any{int64(1)}, []any{int64(1), "text"}} {
		command := transport.NewCommand(t.Context(), "script")
		command.SetVal(reply)
		_, err := s.redis.reply(command, 0, 2)
		equal(t, "rejected", err != nil, true)
		equal(t, "errors", s.errors(), command.Label())
	}
}
