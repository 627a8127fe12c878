package invalidation_test

import (
	"testing"
	"time"

	"github.com/go-nearside/nearside/internal/dev/feedtest"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/invalidation"
)

// Nothing else uses the client, so only the heartbeats can discover the new master.
func TestBus_FollowsClusterFailoverWhileIdle(t *testing.T) {
	redistest.Slow(t)
	for name, unreachable := range map[string]bool{"connection refused": false, "unreachable": true} {
		t.Run(name, func(t *testing.T) {
			takeover := redistest.StartTakeover(t)
			bus := openBusWithSilence(t, takeover.Client, "shop", 200*time.Millisecond)
			feedtest.Eventually(t, "the bus is live", bus.Live)
			takeover.Fail(t, unreachable)
			feedtest.Eventually(t, "the bus is down", func() bool { return !bus.Live() })
			takeover.Promote()
			feedtest.Eventually(t, "the bus is live on the new master", bus.Live)
		})
	}
}

// Its last announcement could otherwise overtake a message between two nodes, and cause a gap.
func TestClose_LeavesTimeForMessagesToCrossACluster(t *testing.T) {
	redistest.Slow(t)
	bus, err := invalidation.Open(redistest.StartCluster(t).Client(t), invalidation.Config{Heartbeat: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	feedtest.Eventually(t, "a message", func() bool { return bus.Publish(t.Context(), "user", "1") == nil })

	published := time.Now()
	if err := bus.Close(); err != nil || time.Since(published) < invalidation.ClusterTransit {
		t.Errorf("Close returned %v after %v", err, time.Since(published))
	}
}
