package mysqlfeed

import (
	"testing"
	"time"
)

func TestCommitTracker_DistrustsPositionsBetweenTransactions(t *testing.T) {
	var tracker commitTracker
	start := time.Now()
	for i, step := range []struct {
		second                   time.Duration
		at                       position
		groups                   uint64
		waiting, endsTransaction bool
		want                     position
	}{
		{0, 100, 1, false, true, 100},
		{0, 200, 1, true, false, 100},
		{9, 200, 1, true, false, 100},
		{20, 200, 1, false, false, 100},
		{21, 200, 1, false, false, 200},
		{21, 300, 1, true, false, 200},
		{21, 400, 2, true, false, 200},
		{21, 500, 3, true, false, 300},
		{21, 250, 3, true, true, 300},
	} {
		sample := commitSample{step.at, step.groups, step.waiting, start.Add(step.second * time.Second)}
		if got := tracker.observe(sample, step.endsTransaction); got != step.want {
			t.Errorf("step %d: visible up to %d, want %d", i, got, step.want)
		}
	}
}
