package pending

import (
	"context"
	"errors"
	"os"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/group"
	"github.com/go-nearside/nearside/internal/servertime"
	"github.com/go-nearside/nearside/internal/transport"
)

// lossyRedis answers single commands, except that those sent while it is down time out.
type lossyRedis struct {
	redis.UniversalClient
	down atomic.Bool
}

func (r *lossyRedis) Process(ctx context.Context, cmd redis.Cmder) error {
	if r.down.Load() {
		<-ctx.Done()
		cmd.SetErr(os.ErrDeadlineExceeded)
	}
	return cmd.Err()
}

// deleteTarget sends one DEL for each batch.
type deleteTarget struct{}

func (deleteTarget) Evict([]string)      {}
func (deleteTarget) EvictAgain([]string) {}

func (deleteTarget) Send(ctx context.Context, do store.Sender, keys []string, _ []store.Cutoff) ([]store.Outcome, store.Outcome) {
	return nil, store.Outcome{Err: do(ctx, transport.NewCommand(ctx, "del", keys[0]))}
}

// Whenever an outage ends, at most the probe that it swallowed may delay a pending delete.
func TestRetry_ResumesWhenBreakerCloses(t *testing.T) {
	const budget = 1200 * time.Millisecond
	for outage := time.Duration(0); outage < 3*time.Second; outage += 70 * time.Millisecond {
		synctest.Test(t, func(t *testing.T) {
			rdb := new(lossyRedis)
			rdb.down.Store(true)
			client := transport.New(rdb, budget)
			defer client.Close(time.Minute)
			var work group.Group
			q := New(&Runtime{Redis: client, Clock: servertime.NewClock(), Sends: &work, Retries: &work, Closing: t.Context().Done(), RetryInterval: time.Hour}, deleteTarget{}, "test", 2*time.Hour)
			for client.OpenBreakers() == 0 {
				if err := q.Submit(t.Context(), []string{"key"})[0]; !errors.Is(err, ErrUnconfirmed) {
					t.Fatalf("Submit during the outage: %v", err)
				}
			}
			time.Sleep(outage)
			rdb.down.Store(false)
			time.Sleep(budget + 2*recoveryDelay)
			if synctest.Wait(); q.Len() != 0 {
				t.Errorf("the delete is still pending after a further outage of %v", outage)
			}
		})
	}
}
