package transport

import (
	"slices"
	"strconv"
	"testing"
)

// The round trip next to a large value can time out before the one that contains it.
func TestLarge_RunningQueryDoesNotHideOtherKeys(t *testing.T) {
	var l largeKeys
	small, huge := l.startQuery([]string{"small"}), l.startQuery([]string{"small", "huge"})
	if small == nil || huge == nil {
		t.Fatalf("startQuery returned %v and %v, want two queries", small, huge)
	}
	if l.startQuery([]string{"huge"}) != nil {
		t.Error("a key was queried twice")
	}
	l.endQuery(small)
	if open := l.queriesFor([]string{"huge"}); !slices.Equal(open, []*lengthQuery{huge}) || !l.active.Load() {
		t.Errorf("reads of the large key wait for %v, want its own query", open)
	}
	for n := range 2 * maxQueries {
		l.startQuery([]string{strconv.Itoa(n)})
	}
	if len(l.queries) != maxQueries {
		t.Errorf("%d queries are running, want %d", len(l.queries), maxQueries)
	}
}
