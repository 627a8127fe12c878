package retry

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestBackoff_GrowsWithJitter(t *testing.T) {
	b := Backoff{Min: 100, Max: 500}
	for range 100 {
		for _, limit := range []time.Duration{100, 200, 400, 500, 500} {
			if d := b.Next(); d > limit || d < limit*3/4 {
				t.Fatalf("delay %v, want 75%% to 100%% of %v", d, limit)
			}
		}
		b.Reset()
	}
}

func TestWaits_StopWhenDone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 3500*time.Millisecond)
		defer cancel()
		if ticks := slices.Collect(Every(ctx.Done(), time.Second)); len(ticks) != 3 {
			t.Errorf("%d ticks, want 3", len(ticks))
		}
		if Sleep(ctx.Done(), time.Hour) || !Sleep(nil, time.Hour) {
			t.Error("Sleep misreported cancellation")
		}
	})
}

func TestEvery_PrefersDoneToAnOverdueTick(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for range 50 { // a select chooses at random
			ctx, cancel := context.WithCancel(t.Context())
			ticks := 0
			for range Every(ctx.Done(), time.Second) {
				ticks++
				cancel()
				time.Sleep(2 * time.Second)
			}
			cancel()
			if ticks != 1 {
				t.Fatalf("%d ticks, want 1", ticks)
			}
		}
	})
}
