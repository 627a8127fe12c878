package feed

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"
)

// ErrStalled means that Redis has confirmed no invalidation of a [Queue] for ten seconds. The source should
// give way to another instance, which may be able to reach Redis.
//
// For authors of sources.
var ErrStalled = errors.New("no delete was confirmed by Redis")

const (
	retryEvery  = 100 * time.Millisecond // for invalidations that are unconfirmed or not yet visible
	giveUpAfter = 10 * time.Second       // without progress, before ErrStalled

	// maxIDs is the number of pending transaction IDs at which the visible ones are pruned.
	maxIDs = 10_000
)

// Queue invalidates the transactions of a database log once they are visible. A commit reaches the log before
// other sessions can see it, and long before if it waits for a synchronous replica. A load in between would
// cache the old row again.
//
// One goroutine reads the log and calls Add and Advance, while another calls Run. Waiting transactions are
// merged, so memory stays bounded while Redis is slow. ID identifies a transaction.
//
// For authors of sources.
type Queue[ID any] struct {
	to        *Sink
	invisible func(context.Context, []ID) ([]ID, error)
	checks    *pacer

	pending    chan *changeSet[ID] // holds the received changes while neither goroutine does
	ready      chan struct{}       // signals changes to invalidate
	busy       atomic.Bool         // Run holds changes
	confirmed  atomic.Uint64
	progressed chan struct{} // wakes Announce
}

// changeSet holds consecutive transactions.
type changeSet[ID any] struct {
	batch *Batch
	ids   []ID   // of those that may be invisible
	end   uint64 // the position that it extends to
}

func (c *changeSet[ID]) merge(later *changeSet[ID]) {
	c.batch.Add(later.batch)
	c.ids = append(c.ids, later.ids...)
	c.end = max(c.end, later.end)
}

// mergeVisible merges the leading sets that have become visible, and returns the others.
func (c *changeSet[ID]) mergeVisible(waiting []*changeSet[ID]) []*changeSet[ID] {
	for len(waiting) > 0 && len(waiting[0].ids) == 0 {
		c.merge(waiting[0])
		waiting = waiting[1:]
	}
	return waiting
}

// NewQueue returns a queue for a log that is read from position. invisible returns those of the given
// transactions that other sessions cannot see yet. It may modify its argument, and is called concurrently, on
// average at most 20 times a second (100 for pgfeed), plus once for each call of [Feed.Sync].
//
// For authors of sources.
func NewQueue[ID any](to *Sink, position uint64, invisible func(context.Context, []ID) ([]ID, error)) *Queue[ID] {
	q := &Queue[ID]{to: to, pending: make(chan *changeSet[ID], 1), ready: make(chan struct{}, 1), progressed: make(chan struct{}, 1)}
	q.checks = newPacer(to.feed.source)
	q.invisible = func(ctx context.Context, ids []ID) ([]ID, error) {
		if len(ids) == 0 {
			return nil, nil
		}
		if err := q.checks.take(ctx); err != nil {
			return nil, err
		}
		return invisible(ctx, ids)
	}
	q.confirmed.Store(position)
	q.pending <- &changeSet[ID]{batch: to.Batch(), end: position}
	return q
}

// Confirmed returns the position up to which all changes have been invalidated.
func (q *Queue[ID]) Confirmed() uint64 { return q.confirmed.Load() }

func (q *Queue[ID]) confirm(position uint64) {
	q.confirmed.Store(position)
	signal(q.progressed)
}

// Add queues the changes of committed transactions that extend to the position end. The batch must not be
// used afterward.
func (q *Queue[ID]) Add(ctx context.Context, batch *Batch, end uint64, ids ...ID) error {
	if batch.Empty() {
		ids = nil
	}
	all := <-q.pending
	defer q.putPending(all)
	all.merge(&changeSet[ID]{batch, ids, end})
	if len(all.ids) >= maxIDs {
		invisible, err := q.invisible(ctx, append([]ID(nil), all.ids...))
		if err != nil {
			return err
		}
		all.ids = invisible
	}
	return nil
}

// Advance records that the log has no further changes up to end. Call it periodically while the log is idle.
func (q *Queue[ID]) Advance(end uint64) {
	all := <-q.pending
	all.end = max(all.end, end)
	q.putPending(all)
}

// putPending returns the received changes to the channel. If there is nothing to invalidate, it confirms their
// position.
func (q *Queue[ID]) putPending(all *changeSet[ID]) {
	if all.batch.Empty() {
		all.ids = nil
		if !q.busy.Load() {
			q.confirm(all.end)
		}
		q.pending <- all
		return
	}
	q.pending <- all
	signal(q.ready)
}

// Run invalidates the queued changes until ctx is done or an error occurs. An unreachable cache or an invisible
// transaction holds back the confirmed position, but not the invalidation of later changes.
func (q *Queue[ID]) Run(ctx context.Context) error {
	visible := &changeSet[ID]{batch: q.to.Batch(), end: q.Confirmed()}
	var waiting []*changeSet[ID]
	var failing time.Time // the start of the current run of failures
	for {
		more, err := q.next(ctx, len(waiting) > 0 || !visible.batch.Empty())
		if err != nil {
			return err
		}
		for _, set := range waiting {
			set.ids, err = q.invisible(ctx, set.ids)
			if err != nil {
				return err
			}
		}
		waiting = visible.mergeVisible(waiting)
		if more != nil {
			waiting, err = q.hold(ctx, waiting, more)
			if err != nil {
				return err
			}
		}
		waiting = visible.mergeVisible(waiting)
		places := visible.batch.Places()
		done, err := visible.batch.Try(ctx, false)
		switch {
		case err != nil:
			return err
		case done:
			q.confirm(max(visible.end, q.Confirmed()))
			q.busy.Store(len(waiting) > 0)
			q.Advance(0) // confirms a position that has arrived in the meantime
			failing = time.Time{}
		case visible.batch.Places() < places: // progress, so some Redis is reachable
			failing = time.Time{}
		case failing.IsZero():
			failing = time.Now()
		case time.Since(failing) > giveUpAfter:
			return fmt.Errorf("%w for %v", ErrStalled, giveUpAfter)
		}
	}
}

// next waits for received changes. If work is left over, it returns nil after retryEvery.
func (q *Queue[ID]) next(ctx context.Context, left bool) (more *changeSet[ID], err error) {
	var again <-chan time.Time
	if left {
		timer := time.NewTimer(retryEvery)
		defer timer.Stop()
		again = timer.C
	}
	select {
	case <-q.ready:
	case <-again:
		return nil, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if err := q.checks.await(ctx); err != nil { // before taking the changes, so that one check covers more
		return nil, err
	}
	more = <-q.pending
	q.busy.Store(true)
	q.pending <- &changeSet[ID]{batch: q.to.Batch(), end: more.end}
	return more, nil
}

// hold appends changes to those that wait to become visible. There are at most two sets, and the first takes no
// further transactions, so it becomes visible even if some later commit is always in progress.
func (q *Queue[ID]) hold(ctx context.Context, waiting []*changeSet[ID], more *changeSet[ID]) (_ []*changeSet[ID], err error) {
	more.ids, err = q.awaitVisible(ctx, more.ids)
	if err != nil {
		return nil, err
	}
	if len(more.ids) > 0 || len(waiting) > 0 { // invalidate now for the visible transactions, and again later
		if _, err := more.batch.Try(ctx, true); err != nil {
			return nil, err
		}
	}
	if len(waiting) == 2 {
		waiting[1].merge(more)
		return waiting, nil
	}
	return append(waiting, more), nil
}

// awaitVisible waits briefly for transactions to become visible, unless the checks are used up. It returns those that are not.
func (q *Queue[ID]) awaitVisible(ctx context.Context, ids []ID) (invisible []ID, err error) {
	for wait := 200 * time.Microsecond; ; wait *= 3 {
		ids, err = q.invisible(ctx, ids)
		givesUp := wait > 10*time.Millisecond || q.checks.delay() > 0
		if err != nil || len(ids) == 0 || givesUp {
			return ids, err
		}
		if err := sleep(ctx, wait); err != nil {
			return ids, err
		}
	}
}
