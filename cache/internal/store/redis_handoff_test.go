package store

import (
	"slices"
	"strings"
	"testing"
	"time"
)

// A waiter sees the same lease at each poll. That must not use up the room for the leases that follow it.
func TestHandOff_WaiterReadsOneKeyPerLease(t *testing.T) {
	s, ctx := newTestStore(t, nil), t.Context()
	waiter := &Request{Physical: s.Prefix + "k", Epoch: 1}

	var want []string
	for range maxAwaited + 1 {
		holder := s.is(s.ask(LeaseToRead, "k"), StateGranted, "an absent key")
		want = append(want, s.handoffKey(holder, holder.Granted.Token))
		for range 2 {
			s.Read(ctx, []*Request{waiter}, ReadOptions{Final: true})
			s.is(waiter, StateLeased, "the waiter")
		}
		s.server.Admin().Del(ctx, holder.Physical)
	}

	got, _ := s.appendHandoffs(nil, []*Request{waiter})
	if !slices.Equal(got, want[:maxAwaited]) {
		t.Errorf("reads %q, want the first %d of %q", got, maxAwaited, want)
	}
}

func TestHandOff_GoesOnceToAWaiterThatHasNoEntry(t *testing.T) {
	s := newTestStore(t, longLeases)
	holder := s.ask(LeaseToRead, "k")
	waiter, withoutEpoch, satisfied := s.ask(LeaseToRead, "k"), s.read("k"), s.read("k")
	read := func(r *Request) *Request {
		s.Read(t.Context(), []*Request{r}, ReadOptions{})
		return r
	}
	s.lose("k")
	holder.Granted.At += hour // an estimate may be ahead
	holder.companionOf = 7

	key := s.handoffKey(holder, holder.Granted.Token)
	var raw string
	s.failWhen(func(command string) error {
		rest, isHandoff := strings.CutPrefix(command, "set "+key+" ")
		if !isHandoff { // the warm-up may still be sending TIME
			return nil
		}
		raw = strings.TrimSuffix(rest, " px 1000")
		return errReply
	})
	s.HandOff(t.Context(), []*Fill{fillOf(holder)})
	equal(t, "errors", s.errors(), "set")
	s.tolerate()

	f, err := parseFrame(raw)
	if err != nil || !f.Compact || f.CompanionOf != 0 || f.FreshUntil > s.now()+hour/2 || f.Expires != f.FreshUntil {
		t.Errorf("the handoff is %+v, %v", f, err)
	}
	// It gets a long life, so that a stall of the machine does not expire it.
	f.Key, f.Shape, f.FreshUntil = key, s.shape, f.FreshUntil+hour
	s.server.Admin().Set(t.Context(), key, f.Text(), time.Hour)

	equal(t, "it is handed off", s.is(read(waiter), StateFound, "the waiter").HandedOff, true)
	s.is(read(waiter), StateMiss, "its next read")
	withoutEpoch.Epoch = 0
	s.is(read(withoutEpoch), StateUnknown, "a waiter without the epoch")
	s.put("k")
	equal(t, "an entry takes precedence", read(satisfied).HandedOff, false)
}
