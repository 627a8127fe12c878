package pgfeed

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// invalidate applies received changes. Changes that are unconfirmed or not yet visible are retried together
// with later ones, so that an unreachable cache or a commit that waits for a standby does not block the rest.
func (r *reader) invalidate(ctx context.Context) error {
	all := &changeSet{batch: r.to.Batch()}
	var since time.Time // the start of the current run of failures
	for {
		more, err := r.next(ctx, !all.batch.Empty())
		if err != nil {
			return err
		}
		if more != nil {
			if all.ids, err = r.awaitVisible(ctx, append(all.ids, more.ids...)); err != nil {
				return err
			}
			if len(all.ids) > 0 { // invalidate now for the visible transactions, and again when the rest are visible
				if _, err := more.batch.Try(ctx, true); err != nil {
					return err
				}
			}
			all.batch.Add(more.batch)
			all.end = more.end
		} else if all.ids, err = r.invisible(ctx, all.ids); err != nil {
			return err
		}
		if len(all.ids) > 0 {
			continue
		}
		places := all.batch.Places()
		done, err := all.batch.Try(ctx, false)
		switch {
		case err != nil:
			return err
		case done:
			r.confirmed.Store(uint64(all.end))
			r.busy.Store(false)
			since = time.Time{}
		case all.batch.Places() < places: // progress, so some Redis is reachable
			since = time.Time{}
		case since.IsZero():
			since = time.Now()
		case time.Since(since) > giveUpAfter:
			return fmt.Errorf("%w for %v", errNoRedis, giveUpAfter)
		}
	}
}

// next waits for received changes. If work is left over, it returns nil after retryEvery.
func (r *reader) next(ctx context.Context, left bool) (more *changeSet, err error) {
	var again <-chan time.Time
	if left {
		timer := time.NewTimer(retryEvery)
		defer timer.Stop()
		again = timer.C
	}
	select {
	case <-r.ready:
	case <-again:
		return nil, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	more = <-r.pending
	r.busy.Store(true)
	r.pending <- &changeSet{batch: r.to.Batch(), end: more.end}
	return more, nil
}

// errNoRedis ends a session, so that an instance that can reach Redis takes over.
var errNoRedis = errors.New("no delete was confirmed by Redis")

const (
	retryEvery  = 100 * time.Millisecond // for unconfirmed invalidations
	giveUpAfter = 10 * time.Second       // without progress, before the slot is left to another instance
)
