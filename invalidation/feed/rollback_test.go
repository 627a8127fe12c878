package feed_test

import (
	"errors"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// The process of a feed needs no loaders, but must still repair its caches if it is the only one that notices a loss.
func TestKeys_TargetIsInvalidatedWhenRedisLosesMoreThanIsReplayed(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	server, ctx := redistest.Start(t), t.Context()
	// openMarked returns a client once it has stored two marks, and so has received the reply to the first.
	openMarked := func() *cache.Client {
		client := openAt(t, server.Addr())
		seen := map[string]bool{}
		redistest.Eventually(t, "its marks", func() bool {
			seen[server.Admin().Get(ctx, "nearside:c:::marks:{nearside:0}").Val()] = true
			return len(seen) > 3
		})
		return client
	}

	earlier := openMarked()
	rows, err := cache.New[int64, string](earlier, "rows", nil, cache.Policy{TTL: time.Hour})
	must(t, err)
	must(t, errors.Join(rows.Set(ctx, 1, "old"), server.Admin().Save(ctx).Err(), rows.Invalidate(ctx, 1), earlier.Close()))

	client := openMarked()
	sinkOf(t, client)
	server.Kill(t)
	server.StartAgain(t)
	redistest.Eventually(t, "the invalidation", func() bool {
		state := client.Caches()[0].Look(ctx, "1")
		return state.Error == nil && !state.Redis.Usable
	})
}
