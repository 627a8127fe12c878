package pending

import (
	"testing"

	"github.com/go-nearside/nearside/cache/internal/store"
)

func TestRemovalLog_KeepsTheLatestRemovals(t *testing.T) {
	const limit = 4
	var l removalLog
	for now := range int64(10) {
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
	for name, test := range map[string]struct {
		key        string
		next, want int64
	}{
		"a later write":                   {"a", 20, 20},
		"a late confirmation":             {"a", 5, 10},
		"a Set that ties with a delete":   {"a", 9, 9},
		"a lower epoch":                   {everything, 9, 10},
		"an epoch that Redis did not get": {everything, 0, 0},
	} {
		got := combinedCutoff(test.key, store.Cutoff{Server: 10}, store.Cutoff{Server: test.next})
		if got.Server != test.want {
			t.Errorf("%s: cutoff %d, want %d", name, got.Server, test.want)
		}
	}
}
