package store

import (
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache/internal/frame"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

func (s *subject) read(key string) *work {
	w := s.begin(key)
	s.Read(s.ctx, []*Request{&w.Request}, ReadOptions{Final: true})
	return w
}

// swap replaces what a read has found with a value, or deletes it if that is empty, and checks the result.
func (s *subject) swap(w *work, value string, want error, options ...func(*Swap)) *Swap {
	s.t.Helper()
	swap := &Swap{Fill: Fill{Request: &w.Request, Cost: 300, Payload: []byte(value), TTL: time.Hour}}
	for _, option := range options {
		option(swap)
	}
	if value != "" {
		row := &textRow{Value: versioned{text: value}}
		if row.Key, row.Stamp, row.Origin = *w.Key.(*string), w.stamp, frame.NewWrittenOrigin(); swap.Loaded {
			row.Origin = frame.NewOrigin()
		}
		swap.Entry = &row.Entry
	}
	if s.Swap(s.ctx, []*Swap{swap}); swap.Err != want || swap.MayApplyFor != 0 {
		s.t.Fatalf("swap to %q: error %v, want %v", value, swap.Err, want)
	}
	return swap
}

func loaded(w *Swap) { w.Loaded = true }

func TestStore_SwapAppliesOnlyToWhatWasRead(t *testing.T) {
	conform(t, func(t *testing.T, s *subject) {
		for _, step := range [][2]string{{"added", "added"}, {"replaced", "replaced"}, {"", absent}} {
			first, second := s.read("k"), s.read("k")
			s.swap(first, step[0], nil)
			s.swap(second, "late", ErrChanged)
			s.holds("k", step[1])
		}
		s.swap(s.read("k"), "v", nil, loaded)
		s.holds("k", "v")
		before := s.read("k")
		s.set("k", "v") // the same value
		s.swap(before, "", ErrChanged)
	})
}

func TestStore_SwapAndLeases(t *testing.T) {
	conform(t, func(t *testing.T, s *subject) {
		writer := s.lease(LeaseToWrite, "k", StateGranted)
		s.swap(s.read("k"), "added", ErrWriting)
		s.fill(writer, "written", nil)

		writer = s.lease(LeaseToWrite, "k", StateGranted)
		s.swap(s.read("k"), "", nil)
		s.fill(writer, "written", ErrLeaseLost)

		reader := s.lease(LeaseToRead, "k", StateGranted)
		s.swap(s.read("k"), "added", nil)
		s.fill(reader, "loaded", ErrLeaseLost)
		s.holds("k", "added")
	})
}

func TestStore_SwapKeepsOrSetsTheExpiry(t *testing.T) {
	conform(t, func(t *testing.T, s *subject) {
		s.set("k", "v")
		before := s.read("k")
		s.swap(before, "kept", nil, func(w *Swap) { w.KeepExpiry, w.TTL = true, time.Millisecond })
		after := s.read("k")
		if s.valueOf(&after.Request) != "kept" || !after.SameStart(&before.Lookup) || !after.SameExpiry(&before.Lookup) {
			t.Errorf("the value or its times changed from %+v to %+v", before.Lookup, after.Lookup)
		}
		s.swap(after, "brief", nil, func(w *Swap) { w.Expires = s.clock.Now().Add(time.Millisecond) })
		redistest.Eventually(t, "the deadline passes", func() bool { return s.read("k").State != StateFound })
	})
}

func TestPlaceholders_AreSharedUntilInvalidated(t *testing.T) {
	conformShared(t, func(t *testing.T, s *subject) {
		s.Store = WithPlaceholders(s.Store, true, time.Hour, func() uint64 { return 0 })
		origins := func(reads ...*work) (last uint64) {
			for _, w := range reads {
				if s.Lease(s.ctx, LeaseToRead, []*Request{&w.Request}); w.State != StateGranted || last != 0 && w.Granted.Origin != last {
					t.Fatalf("state %d with origin %d after %d", w.State, w.Granted.Origin, last)
				}
				last = w.Granted.Origin
			}
			return last
		}
		first := origins(s.read("k"), s.read("k"))
		extended := origins(s.read("k"), s.read("k"))
		outdated := s.read("k")
		s.delete("k")
		if next := origins(outdated); extended != first || next == first {
			t.Errorf("origins %d, %d and then %d", first, extended, next)
		}
	})
}
