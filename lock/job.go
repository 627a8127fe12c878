package lock

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/go-nearside/nearside/internal/option"
	"github.com/go-nearside/nearside/internal/retry"
	"github.com/go-nearside/nearside/internal/servertime"
	"github.com/go-nearside/nearside/internal/transport"
)

// job is one call of Once or OncePer. Its completion record is stored at lockSpec.result.
type job struct {
	lockSpec
	length    time.Duration // of Once's period; 0 for a named period
	retention time.Duration
}

func (l *Locker) jobSpec(name string, period Period) (lockSpec, error) {
	p, err := l.spec("", name)
	switch {
	case l.open.Err() != nil:
		err = ErrClosed
	case len(l.nodes) != 1:
		err = option.Refuse("the locker", "a Redlock", "must come from lock.New")
	case len(period.Key) > maxNameBytes:
		err = option.Refuse("Period.Key", fmt.Sprintf("%d bytes long", len(period.Key)), fmt.Sprintf("must be at most %d bytes", maxNameBytes))
	case period.Key != "":
		p.result += ":" + option.Escape(period.Key)
	}
	return p, err
}

// runJob runs work under the job's lock unless its period is complete.
func (l *Locker) runJob(ctx context.Context, j job, acquire acquireFunc, work func(context.Context, *Lease) error) (ran bool, err error) {
	called := time.Now()
	if l.checkJob(ctx, j, "", called).outcome == outcomeEnded { // acquire reports any error
		return false, nil
	}
	lease, err := acquire(ctx, j.lockSpec)
	if err != nil {
		return false, opError("once", j.name, err)
	}
	defer func() {
		released := lease.Release(ctx)
		matters := lease.releaseArgs.result != "" || errors.Is(released, ErrLost) || errors.Is(released, ErrClosed)
		if ran && matters {
			err = errors.Join(err, released)
		}
	}()
	held, end := lease.bind(ctx)
	defer end()
	l.warnOfEviction(held)
	a := l.startJob(held, j, lease.owner, called)
	for a.err != nil && !isPermanent(a.err) && retry.Sleep(held.Done(), releaseEvery) { // the lease expires if Redis stays down
		a = l.startJob(held, j, lease.owner, called)
	}
	switch {
	case errors.Is(a.err, transport.ErrEvicted):
		return false, opError("once", j.name, fmt.Errorf("%w: the job may have run already: %w", ErrUnavailable, a.err))
	case a.err != nil:
		return false, opError("once", j.name, fmt.Errorf("%w: %w", ErrUnknown, errors.Join(a.err, held.Err())))
	case a.outcome == outcomeEnded:
		return false, nil
	case a.outcome != outcomeHeld:
		return false, opError("once", j.name, &LostError{j.name, ReasonMissing})
	}
	ran = true
	err = work(held, lease)
	if err == nil {
		id := strconv.FormatUint(a.fence, 10)
		lease.releaseArgs.result = id + " done"
		lease.releaseArgs.replaces = id + " open"
		lease.releaseArgs.keep = a.left
	}
	return ran, err
}

// startJob is checkJob for the holder of the lock. It fails if the record of a completion may have been evicted.
func (l *Locker) startJob(ctx context.Context, j job, owner string, called time.Time) response {
	a := l.checkJob(ctx, j, owner, called)
	if a.outcome == outcomeHeld {
		a.err = l.evictions.Check(ctx, l.nodes[0].calls)
	}
	return a
}

// checkJob runs lua/job.lua for a call made at the given time.
func (l *Locker) checkJob(ctx context.Context, j job, owner string, called time.Time) response {
	n := l.nodes[0]
	var serverTime servertime.Server
	// Before the lock is held, no time has passed, and the estimate of the server's clock may be old.
	if clock := n.clock(j.lockSpec); owner != "" {
		now := clock.Reading()
		serverTime = now.OnServer(clock.At(called))
	}
	return n.send(ctx, jobScript, j.lockSpec, j.result, j.lock+":period", owner,
		strconv.FormatInt(j.length.Microseconds(), 10), serverTime.Text(), transport.Millis(j.retention))
}

// warnOfEviction checks once whether Redis may evict completion records.
func (l *Locker) warnOfEviction(ctx context.Context) {
	if l.evictionChecked.Swap(true) {
		return
	}
	infos, err := l.nodes[0].calls.Info(ctx, "memory")
	if policy := transport.EvictionPolicy(infos); policy != "" {
		l.options.Logger.Warn("nearside: Redis may evict the completion records of jobs, after which no job starts; "+transport.EvictionRule, "policy", policy)
	} else if err != nil {
		l.evictionChecked.Store(false)
	}
}
