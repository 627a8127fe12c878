package loading

import (
	"testing"
	"time"
)

func TestHedge_DelayFollowsLoadDuration(t *testing.T) {
	const ms = time.Millisecond
	for average, want := range map[time.Duration]time.Duration{0: 1500 * ms, ms: 500 * ms, 100 * ms: 1000 * ms, 1000 * ms: 1500 * ms, 4000 * ms: 6000 * ms} {
		var c History
		c.observe(average)
		if got := c.HedgeDelay(); got != want {
			t.Errorf("average load of %v: delay %v, want %v", average, got, want)
		}
	}
}
