package transport

import (
	"slices"
	"strconv"
	"testing"
)

// The round trip next to a large value can time out before the one that contains it.
func TestLarge_RunningProbeDoesNotHideOtherKeys(t *testing.T) {
	var l largeKeys
	small, huge := l.startProbe([]string{"small"}), l.startProbe([]string{"small", "huge"})
	if small == nil || huge == nil {
		t.Fatalf("startProbe returned %v and %v, want two probes", small, huge)
	}
	if l.startProbe([]string{"huge"}) != nil {
		t.Error("a key was probed twice")
	}
	l.endProbe(small)
	if open := l.probesFor([]string{"huge"}); !slices.Equal(open, []*lengthProbe{huge}) || !l.active.Load() {
		t.Errorf("reads of the large key wait for %v, want its own probe", open)
	}
	for n := range 2 * maxProbes {
		l.startProbe([]string{strconv.Itoa(n)})
	}
	if len(l.probes) != maxProbes {
		t.Errorf("%d probes are running, want %d", len(l.probes), maxProbes)
	}
}
