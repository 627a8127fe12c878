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

func (t *testStore) swapBlindly(change func(*Swap)) *Swap {
	return t.swapTo(&Request{Physical: t.Prefix + "k", Epoch: outdatedEpoch}, func(w *Swap) {
		w.Overwrites, w.Blind = true, true
		change(w)
	})
}

// swapTwice stores the key k while the epoch is missing, and creates one before the store can. between runs before the
// rewrite, which fails with its error.
func (t *testStore) swapTwice(epoch uint64, between func() error) *Swap {
	t.now()
	swaps := 0
	t.failWhen(func(command string) error {
		if !strings.Contains(command, "swapped") {
			if swaps > 0 {
				t.putEpoch(epoch)
			}
			return nil
		}
		swaps++
		if swaps == 2 {
			return between()
		}
		return nil
	})
	w := t.swapBlindly(func(*Swap) {})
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

func TestBlindSwap_IsRefusedIfItsScriptFindsAHigherEpoch(t *testing.T) {
	for _, epoch := range []uint64{futureInitial, pastFloor} {
		s := newAuthoritativeStore(t, true)
		s.putEpoch(epoch)
		equal(t, "the error of a delete", s.swapBlindly(func(w *Swap) { w.Entry = nil }).Err, nil)
		s.epochKeeper.stored.Store(0)
		s.commands()

		equal(t, "the error", s.swapBlindly(func(*Swap) {}).Err, ErrChanged)
		equal(t, "the commands", s.commands(), "get, script")
		equal(t, "the value is stored", s.exists("k"), false)
		equal(t, "the error of the next attempt", s.swapBlindly(func(*Swap) {}).Err, nil)
		equal(t, "its epoch", s.stored("k").Epoch, epoch)
	}
}

func TestBlindSwap_IsRewrittenWithAHigherEpoch(t *testing.T) {
	inEachFormat(t, func(t *testing.T, in format) {
		for _, epoch := range []uint64{futureInitial, pastFloor} {
			s := newAuthoritativeStore(t, true).write(in)
			var first frame.Frame
			w := s.swapTwice(epoch, func() error { first = s.stored("k"); return nil })
			equal(t, "the error", w.Err, nil)
			equal(t, "the epoch of the first write", first.Epoch, outdatedEpoch)
			equal(t, "that of the second", s.stored("k").Epoch, epoch)
			equal(t, "the value that a replay removes", w.Removal.ID, first.LoadedAt)
		}
	})
}

func TestBlindSwap_RewriteKeepsLaterChanges(t *testing.T) {
	inEachFormat(t, func(t *testing.T, in format) {
		for _, epoch := range []uint64{futureInitial, pastFloor} {
			for name, change := range map[string]func(*testStore){
				"a Take":    func(s *testStore) { s.lose("k") },
				"a Replace": func(s *testStore) { s.change(asOtherValue) },
				"an Extend": func(s *testStore) { s.change(func(f *frame.Frame) { f.Epoch = epoch }) },
			} {
				s := newAuthoritativeStore(t, true).write(in)
				stored := func() string { return s.server.Admin().Get(t.Context(), s.Prefix+"k").Val() }
				var first frame.Frame
				var changed string
				w := s.swapTwice(epoch, func() error {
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

func TestBlindSwap_FailedRewriteHasAnUnknownOutcome(t *testing.T) {
	for _, failure := range []error{errReply, io.ErrUnexpectedEOF} {
		s := newAuthoritativeStore(t, true)
		w := s.swapTwice(futureInitial, func() error { return failure })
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
	w := s.swapBlindly(func(w *Swap) { w.firstWrite = identify(new(frame.Frame)) })
	equal(t, "the error", w.Err, errLate)
}
