package transport

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/group"
	"github.com/go-nearside/nearside/internal/retry"
)

// A dead master cannot redirect its clients, and go-redis on its own reloads the slot map only once a
// minute. Callers therefore reload it after errors that a failover could explain.

const (
	reloadTimeout  = time.Second // of one attempt
	reloadAttempts = 5
	reloadInterval = 200 * time.Millisecond // the minimum between background reloads
)

// SuggestsFailover reports whether an error may mean that a cluster's slot map is outdated.
func SuggestsFailover(err error) bool {
	switch Classify(err) {
	case Timeout:
		return !errors.Is(err, ErrWaited)
	case Caller:
		return errors.Is(err, context.DeadlineExceeded)
	case Transport, Pool, Closed, Loading, ClusterDown, MasterDown, ReadOnly, Other:
		return true
	}
	return false
}

// ReloadSlots reloads a cluster's slot map and waits for the result.
//
// go-redis runs one reload at a time and asks a random node, which may be the unreachable one. Without
// a deadline, as in ReloadState, its dial retries would block all reloads for 25 seconds.
func ReloadSlots(ctx context.Context, cluster *redis.ClusterClient) {
	for range reloadAttempts {
		attempt, cancel := context.WithTimeout(ctx, reloadTimeout)
		_ = cluster.ForEachMaster(attempt, func(context.Context, *redis.Client) error { return nil }) // reloads first
		timedOut := attempt.Err() != nil
		cancel()
		if !timedOut || ctx.Err() != nil {
			return
		}
	}
	cluster.ReloadState(ctx) // the nodes are slow or all have moved, so the reload needs more time
}

// reloader runs ReloadSlots in the background, one call at a time.
type reloader struct {
	cluster *redis.ClusterClient
	ctx     context.Context
	cancel  context.CancelFunc
	work    group.Group
	busy    atomic.Bool
}

func newReloader(cluster *redis.ClusterClient) *reloader {
	r := &reloader{cluster: cluster}
	r.ctx, r.cancel = context.WithCancel(context.Background())
	return r
}

func (r *reloader) start() {
	if r.busy.CompareAndSwap(false, true) {
		r.work.Go(func() {
			defer r.busy.Store(false)
			ReloadSlots(r.ctx, r.cluster)
			retry.Sleep(r.ctx.Done(), reloadInterval)
		})
	}
}

// close waits at most d. A reload that is reading from a hung node ends by the client's ReadTimeout.
func (r *reloader) close(d time.Duration) {
	r.cancel()
	r.work.Close(d)
}

// reloadSlotsAfter starts a reload if the client is a cluster and err suggests a failover.
func (r *Runner) reloadSlotsAfter(err error) {
	if r.slots != nil && SuggestsFailover(err) {
		r.slots.start()
	}
}
