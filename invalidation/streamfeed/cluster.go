package streamfeed

import (
	"context"
	"errors"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/transport"
)

// clusterTimeout ends the dial retries of go-redis, which would keep a call on a dead master for minutes.
const clusterTimeout = 3 * time.Second

// call runs some of the feed's Redis commands. On a cluster it limits their time and follows failovers.
func (s *source) call(ctx context.Context, commands func(context.Context) error) error {
	cluster := transport.ClusterOf(transport.TopologyOf(s.rdb))
	if cluster == nil {
		return commands(ctx)
	}
	limited, cancel := context.WithTimeout(ctx, clusterTimeout)
	defer cancel()
	err := commands(limited)
	if transport.SuggestsFailover(err) {
		transport.ReloadSlots(ctx, cluster)
	}
	if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
		return transport.ErrBudget
	}
	return err
}

// execute runs a pipeline. On a cluster it reloads the slot map after a failure, so that the caller's
// next attempt finds a new master.
func execute(ctx context.Context, rdb redis.UniversalClient, pipe redis.Pipeliner) error {
	cluster := transport.ClusterOf(transport.TopologyOf(rdb))
	if deadline, limited := ctx.Deadline(); cluster != nil && limited {
		// A dead master can use up the whole deadline, so the reload must start before the failure.
		reloadCtx, cancel := context.WithCancel(ctx)
		reloaded := make(chan struct{})
		timer := time.AfterFunc(time.Until(deadline)/2, func() {
			defer close(reloaded)
			transport.ReloadSlots(reloadCtx, cluster)
		})
		defer func() {
			cancel() // a slow but successful call must not wait for the reload
			if !timer.Stop() {
				<-reloaded
			}
		}()
	}
	_, err := pipe.Exec(ctx)
	if cluster != nil && transport.SuggestsFailover(err) {
		transport.ReloadSlots(ctx, cluster)
	}
	return err
}
