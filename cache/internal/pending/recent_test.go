package pending

import (
	"strconv"
	"strings"
	"testing"

	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/servertime"
)

func TestRemovalLog_KeepsTheLatestRemovals(t *testing.T) {
	const limit = 4
	var l removalLog
	for now := range servertime.Client(10) {
		l.add(removal{known: now + 1, applied: now + 1}, limit, false)
	}
	if lost, overflowed := l.beginReplay(7); len(lost) != limit || overflowed {
		t.Errorf("from the oldest that is left: %d removals, overflowed: %t", len(lost), overflowed)
	}
	if lost, overflowed := l.beginReplay(6); len(lost) != limit || !overflowed {
		t.Errorf("from the last that was dropped: %d removals, overflowed: %t", len(lost), overflowed)
	}
}

func TestRemovalLog_ExpiryIsNoOverflow(t *testing.T) {
	var l removalLog
	l.add(removal{known: 1, applied: 1}, 1, true)
	l.expire(2)
	if lost, overflowed := l.beginReplay(0); lost != nil || overflowed || l.size() != 0 || len(l.latest) != 0 {
		t.Errorf("has %v, overflowed: %t", lost, overflowed)
	}
}

func TestCombinedCutoff_CoversBothRemovals(t *testing.T) {
	at, number := store.UpToTime, store.UpToNumber
	for name, test := range map[string]struct {
		key              string
		last, next, want store.Extent
	}{
		"a later write":                   {"a", at(10), at(20), at(20)},
		"a late confirmation":             {"a", at(10), at(5), at(10)},
		"a Set that ties with a delete":   {"a", at(10), at(9), at(9)},
		"the preceding number of a tag":   {"a", number(10), number(9), number(10)},
		"a lower epoch":                   {everything, number(10), number(9), number(10)},
		"an epoch that Redis did not get": {everything, number(10), number(0), store.Extent{}},
	} {
		got := combinedCutoff(test.key, store.Cutoff{Extent: test.last}, store.Cutoff{Extent: test.next})
		if got.Extent != test.want {
			t.Errorf("%s: cutoff %v, want %v", name, got.Extent, test.want)
		}
	}
}

func TestRemovalLog_MergesOnlyWhatALaterRemovalCovers(t *testing.T) {
	type r = store.Removal
	for name, test := range map[string]struct {
		first, second r
		want          int
	}{
		"a later cutoff":    {r{Extent: store.UpToTime(7)}, r{Extent: store.UpToTime(9)}, 1},
		"an earlier cutoff": {r{Extent: store.UpToTime(9)}, r{Extent: store.UpToTime(7)}, 2},
		"an earlier id":     {r{Extent: store.UpToTime(7), ID: 3}, r{Extent: store.UpToTime(9)}, 2},
		"a later id":        {r{Extent: store.UpToTime(7)}, r{Extent: store.UpToTime(9), ID: 8}, 2},
		"a kept key":        {r{}, r{Extent: store.UpToTime(9)}, 2},
	} {
		var l removalLog
		l.add(removal{Removal: test.first, key: "k", known: 1, applied: 1}, maxRecent, true)
		l.add(removal{Removal: at(8), key: "other", known: 2, applied: 2}, maxRecent, true)
		l.add(removal{Removal: test.second, key: "k", known: 3, applied: 3}, maxRecent, true)
		lost, _ := l.beginReplay(0)
		if len(lost) != 1+test.want || lost[len(lost)-1].Removal != test.second {
			t.Errorf("%s: got %v", name, lost)
		}
	}
}

func TestRemovalLog_MergedRemovalIsOwnOnlyIfTheOwnOneIsLost(t *testing.T) {
	for from, own := range map[servertime.Client]bool{1: true, 2: false} {
		var l removalLog
		l.add(removal{Removal: at(7), key: "k", known: 1, applied: 1, own: 1}, maxRecent, true)
		l.add(removal{Removal: at(8), key: "k", known: 3, applied: 3}, maxRecent, true)
		if lost, _ := l.beginReplay(from); len(lost) != 1 || (lost[0].own != 0) != own {
			t.Errorf("from %d: got %v", from, lost)
		}
	}
}

func TestRemovalLog_AllocatesNothingOnceItIsFull(t *testing.T) {
	var l removalLog
	keys := []string{"a", "b", "c", "d", "e"}
	addAll := func() {
		for _, key := range keys {
			l.add(removal{Removal: at(7), key: key}, len(keys)-2, true)
		}
	}
	addAll()
	if n := testing.AllocsPerRun(100, addAll); n != 0 {
		t.Errorf("%v allocations", n)
	}
}

func TestBudget_ShortensOnlyTheLongestLogsOfCachesThatCanReload(t *testing.T) {
	withFixture(t, func(f *fixture) {
		newQueue := func() *Queue { return New(f.rt, f, "other", retention) }
		quiet, busy, onlyCopies := newQueue(), []*Queue{newQueue(), newQueue()}, newQueue()
		f.rt.Reloadable = func() []*Queue { return append([]*Queue{quiet}, busy...) }

		padding := strings.Repeat("k", 1000)
		const keys = 20_000
		for i := range keys {
			key := padding + strconv.Itoa(i)
			for _, q := range append([]*Queue{onlyCopies}, busy...) {
				q.Heard(key, at(7))
			}
			if i < 100 {
				quiet.Heard(key, at(7))
			}
		}

		total := quiet.recent.size() + busy[0].recent.size() + busy[1].recent.size()
		if total > RecentBytes || total < RecentBytes*9/10 || busy[0].RemembersSince() == 0 {
			t.Errorf("the logs take %d bytes", total)
		}
		if quiet.RemembersSince() != 0 || onlyCopies.RemembersSince() != 0 || onlyCopies.recent.length != keys {
			t.Error("a log was shortened that is within its share, or has none")
		}
	})
}
