package store

import (
	"io"
	"strings"
	"testing"

	"github.com/go-nearside/nearside/cache/internal/frame"
)

// The epoch with which a blind swap begins, and a higher one from an InvalidateAll in the past.
const (
	outdatedEpoch = LowestFloor
	pastFloor     = 2*LowestFloor + 1
)

// blindSwap stores the key k while Redis has an epoch. between runs before the rewrite, which fails with its error.
func (t *testStore) blindSwap(epoch uint64, between func() error) *Swap {
	t.putEpoch(epoch)
	t.epochKeeper.stored.Store(0)
	t.now()
	swaps := 0
	t.failWhen(func(command string) error {
		if !strings.Contains(command, "swapped") {
			return nil
		}
		swaps++
		if swaps == 2 {
			return between()
		}
		return nil
	})
	w := t.swapTo(&Request{Physical: t.Prefix + "k", Epoch: outdatedEpoch}, func(w *Swap) { w.Overwrites, w.Blind = true, true })
	equal(t.t, "the number of swaps", swaps, 2)
	return w
}

// change edits the stored frame of the key k, without the client of the store.
func (t *testStore) change(edit func(*frame.Frame)) {
	f := t.stored("k")
	edit(&f)
	t.putText("k", f.Text())
}

func asOtherValue(f *frame.Frame) { f.Fill, f.Payload = f.Fill+1, "other" }

func TestBlindSwap_IsRewrittenWithAHigherEpoch(t *testing.T) {
	inEachFormat(t, func(t *testing.T, in format) {
		for _, epoch := range []uint64{futureInitial, pastFloor, future + 1} {
			s := newAuthoritativeStore(t, true).write(in)
			var first frame.Frame
			w := s.blindSwap(epoch, func() error { first = s.stored("k"); return nil })
			equal(t, "the error", w.Err, nil)
			equal(t, "the epoch of the first write", first.Epoch, outdatedEpoch)
			equal(t, "that of the second", s.stored("k").Epoch, epoch)
			equal(t, "the value that a replay removes", w.Removal.ID, first.LoadedAt)
		}
	})
}

// The first write is valid if the higher epoch is an initial one, or if its InvalidateAll has followed that write.
func TestBlindSwap_RewriteKeepsLaterChangesOfAValidValue(t *testing.T) {
	inEachFormat(t, func(t *testing.T, in format) {
		for _, epoch := range []uint64{futureInitial, future + 1} {
			for name, change := range map[string]func(*testStore){
				"a Take":    func(s *testStore) { s.lose("k") },
				"a Replace": func(s *testStore) { s.change(asOtherValue) },
				"an Extend": func(s *testStore) { s.change(func(f *frame.Frame) { f.Epoch = epoch }) },
			} {
				s := newAuthoritativeStore(t, true).write(in)
				stored := func() string { return s.server.Admin().Get(t.Context(), s.Prefix+"k").Val() }
				var first frame.Frame
				var changed string
				w := s.blindSwap(epoch, func() error {
					first = s.stored("k")
					change(s)
					changed = stored()
					return nil
				})
				equal(t, name+": the error", w.Err, nil)
				equal(t, name+": the key", stored(), changed)
				equal(t, name+": the id of the write", w.Removal.WrittenID(), first.LoadedAt)
			}
		}
	})
}

// An Add succeeds over an invalid value, so the Set must count as the later call.
func TestBlindSwap_RewriteOfAnInvalidValueReplacesAnyOther(t *testing.T) {
	s := newAuthoritativeStore(t, true)
	w := s.blindSwap(pastFloor, func() error {
		s.change(func(f *frame.Frame) { asOtherValue(f); f.Epoch = pastFloor })
		return nil
	})
	equal(t, "the error", w.Err, nil)
	equal(t, "the value", s.stored("k").Payload, "swapped")

	s.lose("k")
	w = s.blindSwap(pastFloor, func() error {
		s.change(func(f *frame.Frame) { asOtherValue(f); f.Epoch = pastFloor + 1 })
		return nil
	})
	equal(t, "the error after another InvalidateAll and write", w.Err, nil)
	equal(t, "the value", s.stored("k").Payload, "other")
}

func TestBlindSwap_FailedRewriteHasAnUnknownOutcome(t *testing.T) {
	for _, failure := range []error{errReply, io.ErrUnexpectedEOF} {
		s := newAuthoritativeStore(t, true)
		w := s.blindSwap(futureInitial, func() error { return failure })
		equal(t, "the error", w.Err, failure)
		equal(t, "the outcome is unknown", w.MayApplyFor > 0, true)
		equal(t, "the value", s.stored("k").Payload, "swapped")
	}
}

func TestBlindSwap_LateRewriteFails(t *testing.T) {
	s := newAuthoritativeStore(t, true)
	server := s.now()
	s.redis.Clock.Forget()
	s.redis.Clock.Observe(server-hour, s.redis.Clock.Now(), s.redis.Clock.Now())
	s.tolerate()
	w := s.swapTo(&Request{Physical: s.Prefix + "k", Epoch: pastFloor}, func(w *Swap) { w.Overwrites, w.Blind, w.isRewrite = true, true, true })
	equal(t, "the error", w.Err, errLate)
}
