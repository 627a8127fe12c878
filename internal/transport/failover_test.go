package transport_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/slot"
)

// A failover can complete long after the breaker opened, so every failed check must reload the slot map.
func TestCluster_SlotMapIsReloadedWhileBreakerIsOpen(t *testing.T) {
	redistest.Slow(t)
	for name, fail := range map[string]func(*testing.T, *redistest.Server){
		"connection refused": func(t *testing.T, s *redistest.Server) { s.Kill(t) },
		"connection hangs":   func(t *testing.T, s *redistest.Server) { s.Pause(t) },
		"demoted and out of date": func(t *testing.T, s *redistest.Server) {
			s.Config(t, "replica-serve-stale-data", "no")
			s.CutReplication(t)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			promoted := redistest.Start(t)
			failing := promoted.Replica(t)
			var opened atomic.Bool
			var reloads atomic.Int64
			rdb := redis.NewClusterClient(&redis.ClusterOptions{
				DialerRetries: 1,
				ClusterSlots: func(context.Context) ([]redis.ClusterSlot, error) {
					master := failing
					// One reload may be running and one pending from before the breaker opened.
					if opened.Load() && reloads.Add(1) > 2 {
						master = promoted
					}
					return []redis.ClusterSlot{{End: slot.Count - 1, Nodes: []redis.ClusterNode{{Addr: master.Addr()}}}}, nil
				},
			})
			t.Cleanup(func() { _ = rdb.Close() })
			c := open(t, rdb, 300*time.Millisecond)
			answered := func() bool { _, err := c.Get(t.Context(), "k"); return err == redis.Nil }
			eventually(t, "a call is answered", answered)
			fail(t, failing)
			eventually(t, "the breaker is open", func() bool { return !answered() && c.OpenBreakers() == 1 })
			opened.Store(true)
			eventually(t, "the new master answers", answered)
		})
	}
}

func TestCluster_SlotMapReloadSurvivesUnreachableNode(t *testing.T) {
	redistest.Slow(t)
	takeover := redistest.StartTakeover(t)
	c := open(t, takeover.Client, 300*time.Millisecond)
	answered := func() bool { _, err := c.Get(t.Context(), "k"); return err == redis.Nil }
	eventually(t, "a call is answered", answered)
	takeover.Fail(t, true)
	takeover.Promote()
	eventually(t, "the new master answers", answered)
}
