package feed

import (
	"context"
	"slices"
	"sync"
)

// maxRequests bounds the positions that a reader has yet to announce. The callers of the others ask again.
const maxRequests = 1024

// Announce answers the calls of [Feed.Sync] in all processes, until ctx is done. log is the Position.Log of the queue's
// positions. Call it once nothing but the queue has invalidations to make, in a source that implements [Log].
func (q *Queue[ID]) Announce(ctx context.Context, log string) error {
	s := q.to.feed.syncer.Load()
	if s == nil {
		return errNotRunning
	}
	var wanted requests
	request := func(p Position) {
		if p.Log != log {
			return
		}
		wanted.add(p.Offset)
		if p.Offset > q.Confirmed() {
			q.checks.grant() // a caller is waiting, and has paid for a query already
		}
		signal(q.progressed)
	}
	s.requested.Store(&request)
	defer s.requested.Store(nil)

	for {
		select {
		case <-q.progressed:
		case <-ctx.Done():
			return ctx.Err()
		}
		if confirmed := q.Confirmed(); wanted.removeUpTo(confirmed) {
			s.announce(ctx, Position{Log: log, Offset: confirmed})
		}
	}
}

// requests holds the offsets that callers of Sync are waiting for.
type requests struct {
	mu      sync.Mutex
	offsets []uint64 // guarded by mu; oldest first
}

func (r *requests) add(offset uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.offsets) == maxRequests {
		r.offsets = r.offsets[1:]
	}
	r.offsets = append(r.offsets, offset)
}

// removeUpTo reports whether it has removed any.
func (r *requests) removeUpTo(confirmed uint64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	before := len(r.offsets)
	r.offsets = slices.DeleteFunc(r.offsets, func(offset uint64) bool { return offset <= confirmed })
	return len(r.offsets) < before
}

// signal wakes the receiver of a channel with a capacity of one.
func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
