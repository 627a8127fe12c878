package invalidation_test

import (
	"testing"
	"time"

	"github.com/go-nearside/nearside/internal/dev/feedtest"
	"github.com/go-nearside/nearside/internal/dev/redistest"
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
