package transport_test

import (
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/transport"
)

// Each node of a cluster gets only a part of a burst. Added workers then keep its queue shorter than a batch,
// although several batches are unanswered.
func TestBacklog_IncludesCallsThatWereSent(t *testing.T) {
	const calls = 4000
	for name, perMillisecond := range map[string]int{"at once": calls, "gradually": 20} {
		synctest.Test(t, func(t *testing.T) {
			rdb := redis.NewClient(&redis.Options{Addr: "127.0.0.1:1"})
			rdb.AddHook(&slowServer{lose: func(trip int64) bool { return trip == 6 }})
			defer rdb.Close()
			c := transport.New(struct{ redis.UniversalClient }{rdb}, burstBudget)
			defer c.Close(time.Minute)
			c.AbsorbBursts()
			var wg sync.WaitGroup
			var failed atomic.Int64
			for i := range calls {
				wg.Go(func() {
					time.Sleep(time.Duration(i/perMillisecond) * time.Millisecond)
					if _, err := c.Get(t.Context(), "k"); err != nil {
						failed.Add(1)
					}
				})
			}
			wg.Wait()
			if n := failed.Load(); n > 0 {
				t.Errorf("%s: %d reads failed while the node was replying", name, n)
			}
		})
	}
}
