package streamfeed_test

import (
	"context"
	"testing"
	"time"

	"github.com/go-nearside/nearside/internal/dev/feedtest"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/invalidation/streamfeed"
)

var masterFaults = map[string]bool{"connection refused": false, "unreachable": true}

func TestFeedFollowsClusterFailover(t *testing.T) {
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

func TestAddFollowsClusterFailover(t *testing.T) {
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
