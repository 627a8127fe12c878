package transport

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/detach"
	"github.com/go-nearside/nearside/internal/group"
)

// maxAbandoned limits the calls that are still blocked in go-redis after their callers have returned.
const maxAbandoned = 256

// Runner sends commands within one budget, without batching or a circuit breaker.
type Runner struct {
	rdb      redis.UniversalClient
	topology *Topology
	pool     *connPool // only for a *redis.Client
	slots    *reloader // only for a *redis.ClusterClient
	derived  bool      // pool and slots belong to another runner
	resends  int       // the limit after closed connections
	budget   time.Duration

	calls     group.Group
	leavePool func() (last bool) // nil if pool is nil or belongs to another runner
	noWarmUps atomic.Bool        // see StopWarming
	abandoned atomic.Int64
	trips     atomic.Uint64
}

// NewRunner returns a runner. The caller remains responsible for closing rdb. For a *redis.Client, the
// budget also bounds socket operations. With other clients, abandoned calls end by their ReadTimeout.
func NewRunner(rdb redis.UniversalClient, budget time.Duration) *Runner {
	t := TopologyOf(rdb)
	r := &Runner{rdb: rdb, topology: t, budget: budget}
	switch {
	case t.SingleAddress:
		r.pool = joinPool(t, budget)
		r.resends = 1
		r.leavePool = sync.OnceValue(r.pool.leave)
	case t.Clustered:
		r.slots = newReloader(ClusterOf(t))
		r.resends = 3 // a resend may get another closed connection
	}
	return r
}

// with returns a runner with another budget and the same connections. It must be closed before r.
func (r *Runner) with(budget time.Duration) *Runner {
	return &Runner{rdb: r.rdb, topology: r.topology, pool: r.pool, slots: r.slots, derived: true, resends: r.resends, budget: budget}
}

// Warm starts to connect in the background, unless the server is known to be near.
func (r *Runner) Warm() {
	if r.pool != nil && !r.near() {
		r.pool.warm()
	}
}

// StopWarming keeps the timeouts of later calls from starting a warm-up. An owner that makes calls while it shuts down
// needs it, because Close cannot interrupt a handshake.
func (r *Runner) StopWarming() { r.noWarmUps.Store(true) }

// Renew starts to replace the connections of a *redis.Client, so that the later commands of all its runners reach the
// server that the address leads to now.
func (r *Runner) Renew() {
	if r.pool != nil {
		r.pool.renew()
	}
}

// renewals returns the number of times that the connections have been replaced.
func (r *Runner) renewals() uint64 {
	if r.pool == nil {
		return 0
	}
	return r.pool.renewals.count.Load()
}

// interruptible reports whether send returns when its timeout ends.
func (r *Runner) interruptible() bool { return r.pool != nil && !r.pool.topology.NoDeadlines }

// near reports whether the latency is known, and leaves a call enough time to connect.
func (r *Runner) near() bool { return r.roundTripTime() > 0 && !r.pool.distant() }

// roundTripTime returns the latency of the link, or 0 if it is unknown.
func (r *Runner) roundTripTime() time.Duration {
	if r.pool == nil {
		return 0
	}
	return r.pool.roundTripTime()
}

// Do sends commands in one round trip, or two if the server lacks a script, and waits until the budget
// ends or ctx is done. If it returns nil, each command holds its own reply or error. Otherwise the
// commands may still be in use and must not be accessed.
func (r *Runner) Do(ctx context.Context, cmds ...*Command) error { return r.do(ctx, r.budget, cmds) }

func (r *Runner) do(ctx context.Context, timeout time.Duration, cmds []*Command) error {
	if err := ctx.Err(); err != nil || len(cmds) == 0 {
		return err
	}
	if r.abandoned.Load() >= maxAbandoned {
		return errAbandoned
	}
	var settled atomic.Bool // by the goroutine or by the caller, whichever is first
	done := make(chan error, 1)
	detached := detach.Borrow(ctx)
	defer detached.Release()
	if !r.calls.Go(func() {
		err := r.send(detached, timeout, cmds)
		if settled.Swap(true) {
			r.abandoned.Add(-1)
		}
		done <- err
	}) {
		return redis.ErrClosed
	}
	defer func() {
		if !settled.Swap(true) {
			r.abandoned.Add(1)
		}
	}()
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	select {
	case err := <-done:
		r.reloadSlotsAfter(err)
		for i := 0; err == nil && i < len(cmds); i++ {
			r.reloadSlotsAfter(cmds[i].Err())
		}
		return err
	case <-timer.C:
		r.reloadSlotsAfter(ErrBudget)
		return ErrBudget
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Close rejects further calls and waits for those in progress, for at most d. It returns the number
// that are still running.
func (r *Runner) Close(d time.Duration) (left int) {
	deadline := time.Now().Add(d)
	left = r.calls.Close(d)
	if r.leavePool != nil && r.leavePool() {
		left += r.pool.work.Close(r.poolWait(deadline, left))
	}
	if r.slots != nil && !r.derived {
		r.slots.close(time.Until(deadline))
	}
	return left
}

// poolWait returns how long Close waits for the pool's background work. The timeout of the last call may just have
// started a handshake, which gets its full time unless calls have already missed the deadline. On connections without
// deadlines, a handshake has no time limit to wait for.
func (r *Runner) poolWait(deadline time.Time, callsLeft int) time.Duration {
	if callsLeft > 0 || !r.interruptible() {
		return time.Until(deadline)
	}
	return max(time.Until(deadline), handshakeTimeout+100*time.Millisecond)
}
