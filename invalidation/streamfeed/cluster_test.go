package streamfeed_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/feedtest"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/slot"
	"github.com/go-nearside/nearside/invalidation/streamfeed"
)

var masterFaults = map[string]bool{"connection refused": false, "unreachable": true}

func TestRun_FollowsClusterFailover(t *testing.T) {
	redistest.Slow(t)
	for name, unreachable := range masterFaults {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			takeover := redistest.StartTakeover(t)
			w := newWorld(t, takeover.Old)
			w.stream, w.rdb = w.caches.Prefix(t)+"changes", takeover.Client
			f, _ := w.run(t, w.process(t))
			w.settled(t, f)
			gaps := f.Stats().Whole

			takeover.Fail(t, unreachable)
			takeover.Promote()
			feedtest.Eventually(t, "the feed reads from the new master", func() bool { return f.Stats().Whole > gaps })
		})
	}
}

func TestAdd_FollowsClusterFailover(t *testing.T) {
	redistest.Slow(t)
	for name, unreachable := range masterFaults {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			takeover := redistest.StartTakeover(t)
			added := func() bool {
				ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
				defer cancel()
				return streamfeed.Add(ctx, takeover.Client, "changes", 0, streamfeed.Change{Table: "t"}) == nil
			}
			feedtest.Eventually(t, "the old master accepts a change", added)
			takeover.Fail(t, unreachable)
			takeover.Promote()
			feedtest.Eventually(t, "the new master accepts a change", added)
		})
	}
}

func TestAdd_DoesNotWaitForSlotMapReload(t *testing.T) {
	redistest.Slow(t)
	server := redistest.Start(t)
	var stall atomic.Bool
	rdb := redis.NewClusterClient(&redis.ClusterOptions{
		ReadTimeout: time.Minute,
		ClusterSlots: func(ctx context.Context) ([]redis.ClusterSlot, error) {
			if stall.Load() { // the reload has started, so let the command finish
				server.Resume(t)
				<-ctx.Done()
				return nil, ctx.Err()
			}
			return []redis.ClusterSlot{{End: slot.Count - 1, Nodes: []redis.ClusterNode{{Addr: server.Addr()}}}}, nil
		},
	})
	defer rdb.Close()
	mustDo(t, streamfeed.Add(t.Context(), rdb, "changes", 0, streamfeed.Change{Table: "t"}))

	server.Pause(t)
	stall.Store(true)
	ctx, cancel := context.WithTimeout(t.Context(), 8*time.Second)
	defer cancel()
	mustDo(t, streamfeed.Add(ctx, rdb, "changes", 0, streamfeed.Change{Table: "t"}))
	if ctx.Err() != nil {
		t.Error("Add succeeded, but returned only at its deadline")
	}
}
