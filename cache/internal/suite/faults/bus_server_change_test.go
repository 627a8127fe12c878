package faults

import (
	"testing"
	"time"

	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// An old process stays connected to the replaced server and a new one reaches its successor. Both must
// end up on the successor.
func TestBus_LeavesAReplacedServerThatStillRuns(t *testing.T) {
	redistest.Slow(t)
	t.Run("all connections stay", func(t *testing.T) { testReplacedServer(t, false) })
	t.Run("the subscription reconnects", func(t *testing.T) { testReplacedServer(t, true) })
	t.Run("without deadlines", func(t *testing.T) {
		testReplacedServer(t, false, func(s *Setup) { s.Redis.Dialer, s.Redis.ReadTimeout = dialTunnel, -2 })
	})
}

func testReplacedServer(t *testing.T, reconnect bool, options ...func(*Setup)) {
	t.Parallel()
	const heartbeat = 30 * time.Millisecond // the server is identified every sixty heartbeats
	before, after := redistest.Start(t), redistest.Start(t)
	w := NewWorldOn(t, before)
	address := redistest.NewProxy(t, before.Addr())
	old := w.Instance(t, append(options, WithHeartbeat(heartbeat), Through(address))...)
	w.Put("k", V1)
	old.AwaitLive(t)
	old.AwaitLocal(t, "k", V1)
	address.Lead(after.Addr())
	if reconnect {
		before.KillClients(t, "pubsub")
	}
	young := w.Instance(t, WithHeartbeat(heartbeat), Through(address))
	young.AwaitLive(t)
	w.Change(t, young, "k", V2)
	old.AwaitValue(t, "k", V2)
	old.AwaitLive(t)
	for range 5 {
		for _, value := range []string{V3, V1} {
			w.Change(t, young, "k", value)
			old.AwaitValue(t, "k", value)
			w.Change(t, old, "k", V0)
			young.AwaitValue(t, "k", V0)
		}
	}
}
