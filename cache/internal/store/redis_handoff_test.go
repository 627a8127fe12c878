package store

import (
	"slices"
	"testing"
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
