package cache_test

import (
	"testing"
	"time"

	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// An old process stays connected to the replaced server and a new one reaches its successor. Both must
// end up on the successor.
func TestBus_LeavesAReplacedServerThatStillRuns(t *testing.T) {
	redistest.Slow(t)
	t.Run("all connections stay", func(t *testing.T) { testReplacedServer(t, false) })
	t.Run("the subscription reconnects", func(t *testing.T) { testReplacedServer(t, true) })
	t.Run("without deadlines", func(t *testing.T) {
		testReplacedServer(t, false, func(s *setup) { s.redis.Dialer, s.redis.ReadTimeout = dialTunnel, -2 })
	})
}

func testReplacedServer(t *testing.T, reconnect bool, options ...func(*setup)) {
	t.Parallel()
	const heartbeat = 30 * time.Millisecond // the server is identified every sixty heartbeats
	before, after := redistest.Start(t), redistest.Start(t)
	w := newWorldOn(t, before)
	address := redistest.NewProxy(t, before.Addr())
	old := w.instance(t, append(options, withHeartbeat(heartbeat), through(address))...)
	w.put("k", v1)
	old.awaitLive(t)
	old.awaitLocal(t, "k", v1)
	address.Lead(after.Addr())
	if reconnect {
		before.KillClients(t, "pubsub")
	}
	young := w.instance(t, withHeartbeat(heartbeat), through(address))
	young.awaitLive(t)
	w.change(t, young, "k", v2)
	old.awaitValue(t, "k", v2)
	old.awaitLive(t)
	for range 5 {
		for _, value := range []string{v3, v1} {
			w.change(t, young, "k", value)
			old.awaitValue(t, "k", value)
			w.change(t, old, "k", v0)
			young.awaitValue(t, "k", v0)
		}
	}
}
