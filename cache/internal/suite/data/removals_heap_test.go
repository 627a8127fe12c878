package data

import (
	"fmt"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// A process remembers the invalidations of all others for a failover, even if it caches nothing.
func TestRemovals_OfAMillionMessagesHaveABoundedHeap_Long(t *testing.T) {
	redistest.Slow(t)
	const caches, batch, messages = 20, 500, 1_000_000
	for name, test := range map[string]struct {
		keysPerCache int
		canReload    bool
		limit        float64
	}{
		"10,000 keys":                       {keysPerCache: 500, limit: 4 << 20},
		"distinct keys of caches that load": {keysPerCache: messages, canReload: true, limit: 18 << 20},
	} {
		t.Run(name, func(t *testing.T) {
			server, ctx := redistest.Start(t), t.Context()
			open := func() (client *cache.Client, all []*cache.Cache[int, string]) {
				client = Open(t, server.Client(t), Patient(cache.Config{Heartbeat: SlowHeartbeat}))
				for n := range caches {
					all = append(all, MustNew(t, client, fmt.Sprint("cache", n), LoadText[int], cache.Policy{TTL: time.Hour, LocalTTL: cache.Off}))
				}
				Eventually(t, "a live bus", client.Bus().Live)
				return client, all
			}
			_, listening := open()
			_, writing := open()
			for n, c := range listening {
				RememberRecent(writing[n], 1)
				if test.canReload {
					Must(c.Get(ctx, 1))
				}
			}

			before := liveHeap()
			for sent := 0; sent < messages/caches; sent += batch {
				first := sent % test.keysPerCache
				for _, c := range writing {
					MustDo(t, c.Invalidate(ctx, Numbers(first, first+batch)...))
				}
				Eventually(t, "the messages", func() bool { return listening[caches-1].Stats().Received == uint64(sent+batch) })
			}
			held := liveHeap() - before
			t.Logf("it holds %.1f MB", held/1e6)
			if held > test.limit {
				t.Errorf("the limit is %.0f bytes", test.limit)
			}
		})
	}
}
