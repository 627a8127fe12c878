package store

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/internal/servertime"
)

// inMemory runs a test on a Memory in fake time. Its values are refreshed after half of their life.
func inMemory(t *testing.T, test func(t *testing.T, s *subject, m *memoryStore)) {
	synctest.Test(t, func(t *testing.T) {
		clock := servertime.NewClock()
		s := (&subject{backend: Memory{clock}, clock: clock, prefix: "test"}).open(t)
		m := s.Store.(*memoryStore)
		m.RefreshAfter = 0.5
		test(t, s, m)
	})
}

func TestMemory_OriginIsInheritedOnlyFromAnEntryThatMayBeServed(t *testing.T) {
	inMemory(t, func(t *testing.T, s *subject, _ *memoryStore) {
		inherits := func(between func()) bool {
			s.set("k", "v", func(f *Fill) { f.Stale = time.Hour })
			between()
			return s.lease(LeaseToRead, "k", StateGranted).Granted.Origin != 0
		}
		equal(t, "a stale one", inherits(func() { time.Sleep(90 * time.Minute) }), true)
		equal(t, "an expired one", inherits(func() { time.Sleep(3 * time.Hour) }), false)
		equal(t, "one from before InvalidateAll", inherits(func() { s.AdvanceEpoch(s.ctx, nil, false) }), false)
	})
}

func TestMemory_SchedulesARefreshThatCanExtendTheEntry(t *testing.T) {
	inMemory(t, func(t *testing.T, s *subject, _ *memoryStore) {
		// due returns 0 if there is no refresh.
		due := func(options ...func(*Fill)) time.Duration {
			s.set("k", "v", append(options, func(f *Fill) { f.Entry.Loaded = s.clock.Now() })...)
			if entry := s.read("k").Entry; entry.Refreshable() {
				return time.Duration(entry.RefreshAt() - s.clock.Now())
			}
			return 0
		}
		limited := func(f *Fill) { f.Expires = s.clock.Now().Add(20 * time.Minute) }
		near(t, "a plain value", due(), 30*time.Minute)
		equal(t, "one with an earlier deadline", due(limited), 0)
		near(t, "one from a lagging replica", due(limited, func(f *Fill) { f.Entry.Lagging = true }), 10*time.Minute)

		due()
		equal(t, "a replaced value is refreshed", s.swap(s.read("k"), "v", nil).Entry.Refreshable(), true)
	})
}

func TestMemory_FillOfARefreshReleasesItsLease(t *testing.T) {
	inMemory(t, func(t *testing.T, s *subject, _ *memoryStore) {
		s.fill(s.lease(LeaseToRefresh, "k", StateGranted), "v", nil)
		s.lease(LeaseToRefresh, "k", StateGranted)
	})
}

func TestMemory_SwapFollowsTheRulesOfRedis(t *testing.T) {
	inMemory(t, func(t *testing.T, s *subject, m *memoryStore) {
		marked := func(key string) bool { return s.LagEnds(s.ctx, []string{s.prefix + key})[0] != 0 }
		s.lease(LeaseToRefresh, "added", StateGranted)
		s.swap(s.read("added"), "v", nil)
		s.swap(s.read("offered"), "v", nil, loaded)
		equal(t, "markers of an Add and an offer", [2]bool{marked("added"), marked("offered")}, [2]bool{true, false})

		s.set("k", "v", func(f *Fill) { f.Entry.Loaded = 5 })
		equal(t, "the time of a Replace", s.swap(s.read("k"), "v", nil).Entry.Loaded, 5)

		before := s.read("other")
		s.AdvanceEpoch(s.ctx, nil, false)
		s.swap(before, "v", ErrChanged)

		s.set("k", "v", func(f *Fill) { f.Version, f.Stale = 2, time.Hour })
		time.Sleep(90 * time.Minute)
		lower := func(w *Swap) error {
			row := &textRow{Value: versioned{"v", 1}}
			read := s.read("k")
			row.Key, row.Stamp = "k", read.stamp
			w.Fill = Fill{Request: &read.Request, Entry: &row.Entry, TTL: time.Hour}
			return m.swap(w)
		}
		equal(t, "an offer below an expired version", lower(&Swap{Loaded: true}), ErrOlder)
		equal(t, "an Add below it", lower(new(Swap)), nil)
	})
}

func TestMemory_DeleteWithoutAnExactCutoffIsUnconditional(t *testing.T) {
	inMemory(t, func(t *testing.T, s *subject, _ *memoryStore) {
		s.set("k", "v")
		s.delete("k", Cutoff{})
		s.holds("k", absent)
	})
}

func TestMemory_RemovesExpiredMarkers(t *testing.T) {
	inMemory(t, func(t *testing.T, _ *subject, m *memoryStore) {
		for n := range 10_000 {
			m.writeMarkers(fmt.Sprint(n))
			time.Sleep(testLag)
		}
		equal(t, "their number is bounded", len(m.markers) <= 1024, true)
	})
}
