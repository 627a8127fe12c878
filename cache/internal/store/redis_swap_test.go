package store

import (
	"context"
	"io"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache/internal/frame"
	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/internal/servertime"
	"github.com/go-nearside/nearside/internal/transport"
)

func swapOf(read *Request) *Swap {
	return &Swap{Fill: Fill{Request: read, Entry: &local.Entry{Origin: frame.NewWrittenOrigin()}, Payload: []byte("swapped"), TTL: 5 * time.Hour, Stale: time.Hour}}
}

// swapTo changes the result of swapOf, and applies it.
func (t *testStore) swapTo(read *Request, change func(*Swap)) *Swap {
	w := swapOf(read)
	change(w)
	t.Swap(t.t.Context(), []*Swap{w})
	return w
}

func TestSwap_SetsTheTimesOfItsValue(t *testing.T) {
	s := newTestStore(t, nil)
	messages := s.listen()
	for name, test := range map[string]struct {
		present       bool
		change        func(*Swap)
		loaded, fresh time.Duration
		replayed      bool
		message       string
	}{
		"an Add":                 {change: func(*Swap) {}, fresh: 5 * time.Hour, replayed: true, message: "keys k"},
		"an offer":               {change: func(w *Swap) { w.Loaded, w.Entry.Origin = true, frame.NewOrigin() }, fresh: 5 * time.Hour},
		"a Replace":              {present: true, change: func(*Swap) {}, loaded: -time.Hour, fresh: 5 * time.Hour, message: "keys k"},
		"one with a deadline":    {present: true, change: func(w *Swap) { w.Expires = servertime.Client(3 * time.Hour) }, loaded: -time.Hour, fresh: 3 * time.Hour, message: "keys k"},
		"one that keeps the TTL": {present: true, change: func(w *Swap) { w.KeepExpiry = true }, loaded: -time.Hour, fresh: time.Hour, message: "keys k"},
	} {
		s.lose("k")
		if test.present {
			s.put("k")
		}
		read := s.read("k")
		w := s.swapTo(read, test.change)
		f, now := s.stored("k"), s.now()

		equal(t, name+": the error", w.Err, nil)
		equal(t, name+": the message", messages(), test.message)
		equal(t, name+": it counts as written", f.Written(), !w.Loaded)
		near(t, name+": its write", micros(f.LoadedAt-now), test.loaded)
		near(t, name+": its freshness", micros(f.FreshUntil-now), test.fresh)
		near(t, name+": the TTL of its key", s.ttl("k"), test.fresh+time.Hour)
		equal(t, name+": it is replayed", w.Removal.Extent.Time() != 0, test.replayed)
		if test.replayed {
			equal(t, name+": the cutoff that spares it", w.Removal.Extent.Time(), f.LoadedAt-1)
		}
	}

	taken := s.swapTo(s.read("k"), func(w *Swap) { w.Entry = nil })
	near(t, "the cutoff of a Take", micros(taken.Removal.Extent.Time()-s.now()), 0)
	equal(t, "its message", messages(), "keys k")
}

func TestSwap_UsesTheServersClock(t *testing.T) {
	s := newTestStore(t, nil)
	// shift makes the estimate of that clock wrong.
	shift := func(by servertime.Server) {
		server := s.now()
		s.redis.Clock.Forget()
		s.redis.Clock.Observe(server+by, s.redis.Clock.Now(), s.redis.Clock.Now())
	}
	read := s.read("k")
	shift(-hour)
	equal(t, "a swap that arrives after its caller has given up", s.swapTo(read, func(*Swap) {}).Err, ErrChanged)

	for range 2 { // an Add and a Replace
		read = s.read("k")
		shift(hour)
		s.swapTo(read, func(*Swap) {})
		f, now := s.stored("k"), s.now()
		near(t, "the write", micros(f.LoadedAt-now), 0)
		near(t, "the freshness", micros(f.FreshUntil-now), 5*time.Hour)
	}
}

func TestSwap_YieldsOnlyToALiveWriter(t *testing.T) {
	s := newTestStore(t, nil)
	for name, test := range map[string]struct {
		lease func(*frame.Frame)
		want  error
	}{
		"a writer":          {leasedUntil(LeaseToWrite, hour), ErrWriting},
		"an expired writer": {leasedUntil(LeaseToWrite, -hour), nil},
		"a reader":          {leasedUntil(LeaseToRead, hour), nil},
	} {
		s.put("k", asLease, test.lease)
		equal(t, name, s.swapTo(s.read("k"), func(*Swap) {}).Err, test.want)
	}
	s.putList(s.Prefix + "k")
	equal(t, "a list", s.swapTo(s.read("k"), func(*Swap) {}).Err, nil)
}

func TestSwap_IsInDoubtOnlyIfItMayHaveRun(t *testing.T) {
	s := newTestStore(t, nil)
	w := swapOf(s.read("k"))
	swap := func(ctx context.Context, want error, mayApply bool) {
		t.Helper()
		s.Swap(ctx, []*Swap{w})
		equal(t, "the error", w.Err, want)
		equal(t, "it may still be applied", w.MayApplyFor > 0, mayApply)
		s.counted("the failure", counts{"FillErrors": 1})
	}

	s.fail("evalsha", io.ErrUnexpectedEOF)
	swap(t.Context(), io.ErrUnexpectedEOF, true)
	s.fail("evalsha", errReply)
	swap(t.Context(), errReply, false)

	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	swap(canceled, context.Canceled, false)
	s.redis.Clock.Forget()
	s.fail(s.UnusedKey(w.Request.Physical), io.ErrUnexpectedEOF)
	swap(t.Context(), io.ErrUnexpectedEOF, false) // the question for the time has failed
}

func TestSwap_FailedRoundTripAlsoFailsTheLaterBatches(t *testing.T) {
	s := newTestStore(t, nil)
	read := s.read("k")
	swaps := make([]*Swap, 2*transport.MaxBatch)
	for i := range swaps {
		swaps[i] = swapOf(read)
	}
	s.disconnect()
	s.Swap(t.Context(), swaps)
	equal(t, "the last one has failed", swaps[len(swaps)-1].Err != nil, true)
	s.counted("the failures", counts{"FillErrors": uint64(len(swaps))})
}
