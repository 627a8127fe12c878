package loading

import (
	"context"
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

func TestAbandonedEarly_ExcusesOnlyTheFirstBriefLoadInARow(t *testing.T) {
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	var h History
	for i, step := range []struct {
		ctx  context.Context
		took time.Duration
		err  error
		want bool
	}{
		{t.Context(), time.Millisecond, context.DeadlineExceeded, false}, // its callers were still waiting
		{canceled, time.Millisecond, context.Canceled, true},
		{canceled, time.Millisecond, context.Canceled, false},
		{canceled, time.Millisecond, nil, false},
		{canceled, time.Millisecond, context.Canceled, true},
		{t.Context(), time.Millisecond, nil, false},
		{canceled, minSlowLoad, context.Canceled, false},
	} {
		if got := h.AbandonedEarly(step.ctx, step.took, step.err); got != step.want {
			t.Errorf("load %d: got %t", i, got)
		}
	}
}
