package pending

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/detach"
	"github.com/go-nearside/nearside/internal/retry"
	"github.com/go-nearside/nearside/internal/transport"
)

// Submit invalidates keys and returns one result per key, or a single result for everything. It
// takes ownership of the slice. If ctx is done first, delivery continues in the background, and the
// keys without a reply count as unconfirmed until then.
func (q *Queue) Submit(ctx context.Context, keys []string) []error {
	return q.SubmitBefore(ctx, keys, nil)
}

// SubmitBefore is like Submit, but spares the values that were written after each key's cutoff.
func (q *Queue) SubmitBefore(ctx context.Context, keys []string, cutoffs []store.Cutoff) []error {
	if q.rt.Redis == nil {
		_, outcome := q.target.Send(ctx, nil, keys, cutoffs)
		err := outcome.Err
		select {
		case <-q.rt.Closing:
			err = ErrClosed
		default:
		}
		return slices.Repeat([]error{err}, max(1, len(keys)))
	}
	sequence := q.Next()
	q.target.Evict(keys)
	s, from := q.join(keys, cutoffs, sequence)
	to := from + max(1, len(keys))
	defer q.release(s)
	if from == 0 {
		background := detach.Borrow(ctx)
		defer background.Release()
		if !q.rt.Sends.Go(func() { s.run(background) }) {
			q.start(s)
			s.mu.Lock()
			s.settle(0, len(s.results), nil, store.Outcome{Err: ErrClosed})
			s.answered = len(s.results)
			s.mu.Unlock()
			q.finish(s)
		}
	}
	select {
	case <-s.done:
		return s.results[from:to:to]
	case <-ctx.Done():
		return s.abandon(from, to, ctx.Err())
	}
}

// Group commit: calls that cannot be sent yet share the next submission, and so one script call and one
// message. A second submission may overlap a small one, which keeps the latency low under light load.
// Under heavy load, one large group is cheaper than two, because Redis writes each message to every
// subscriber. A group waits for at most maxGroupDelay, in case the others hang.
const (
	maxSending    = 2
	smallGroup    = 4 // keys
	maxGroupDelay = 10 * time.Millisecond
)

// weight is the part of maxSending that a submission occupies while it is in flight.
func (s *submission) weight() int {
	if len(s.keys) > smallGroup && s.turn != nil {
		return maxSending
	}
	return 1
}

// join returns the submission for some keys and their position in it. The caller at position 0 runs it.
func (q *Queue) join(keys []string, cutoffs []store.Cutoff, sequence uint64) (s *submission, from int) {
	called := store.Unlimited
	if q.OnlyCopy {
		now := q.rt.Clock.Reading()
		called = store.Cutoff{Server: now.Latest, Local: now.Now}
	}
	// A group returns when its slowest node does. It would also save nothing on a cluster, where each
	// key needs its own command.
	grouped := len(keys) > 0 && len(keys) < transport.MaxBatch && (q.OneNode || !q.rt.Redis.Topology().Clustered)
	q.groupMu.Lock()
	defer q.groupMu.Unlock()
	if s = q.waiting; s != nil && grouped && len(s.keys)+len(keys) <= transport.MaxBatch {
		s.mu.Lock()
		defer s.mu.Unlock()
		from = len(s.keys)
		s.users.Add(1)
		if s.called = s.called.Later(called); cutoffs != nil || s.cutoffs != nil {
			s.cutoffs = append(padded(s.cutoffs, from), padded(cutoffs, len(keys))...)
		}
		s.keys, s.results, s.sequence = append(s.keys, keys...), append(s.results, make([]error, len(keys))...), max(s.sequence, sequence)
		return s, from
	}
	s = &submission{queue: q, keys: keys, cutoffs: cutoffs, called: called, sequence: sequence, results: make([]error, max(1, len(keys))), done: make(chan struct{})}
	s.users.Store(2) // the caller and the sender
	if !grouped {
		q.sending++
		return s, 0
	}
	q.startWaitingLocked() // it is full
	q.waiting, s.turn = s, make(chan struct{})
	if q.sending < maxSending {
		q.startWaitingLocked()
	} else { // it will probably grow as large as the previous group
		s.keys, s.results = slices.Grow(s.keys, q.lastGroup), slices.Grow(s.results, q.lastGroup)
	}
	return s, 0
}

// padded returns n zero cutoffs in place of nil.
func padded(cutoffs []store.Cutoff, n int) []store.Cutoff {
	if cutoffs == nil {
		return make([]store.Cutoff, n)
	}
	return cutoffs
}

func (q *Queue) startWaitingLocked() {
	if q.waiting != nil {
		close(q.waiting.turn)
		q.sending += q.waiting.weight()
		q.waiting, q.lastGroup = nil, len(q.waiting.keys)
	}
}

// start stops further calls from joining s.
func (q *Queue) start(s *submission) {
	q.groupMu.Lock()
	defer q.groupMu.Unlock()
	if q.waiting == s {
		q.startWaitingLocked()
	}
}

func (q *Queue) finish(s *submission) {
	close(s.done)
	q.release(s)
}

// release lets the next group start once s is finished and its callers have their results. Those that
// invalidate again immediately can then join that group instead of splitting the load into several.
func (q *Queue) release(s *submission) {
	if s.users.Add(-1) > 0 {
		return
	}
	q.groupMu.Lock()
	defer q.groupMu.Unlock()
	if q.sending -= s.weight(); q.sending < maxSending {
		q.startWaitingLocked()
	}
}

func (s *submission) run(ctx context.Context) {
	defer s.queue.finish(s)
	if s.turn != nil && retry.Sleep(s.turn, maxGroupDelay) {
		s.queue.start(s)
	}
	s.send(ctx)
}

// submission holds the keys of one or more calls of Submit.
type submission struct {
	queue      *Queue
	turn, done chan struct{}
	users      atomic.Int32 // see Queue.release

	// Until it starts, join changes these under mu.
	keys     []string
	cutoffs  []store.Cutoff // nil, or one per key
	called   store.Cutoff   // of the latest call, for retrying a key without a cutoff
	sequence uint64

	mu       sync.Mutex
	results  []error // guarded by mu
	answered int     // guarded by mu; the number of final results
}

func (s *submission) send(ctx context.Context) {
	q := s.queue
	transport.InBatches(len(s.results), func(from, to int) (stop error) {
		var cutoffs []store.Cutoff
		if s.cutoffs != nil {
			cutoffs = s.cutoffs[from:to]
		}
		perKey, outcome := q.target.Send(ctx, q.rt.Redis.DoIgnoringBreaker, s.keys[from:min(to, len(s.keys))], cutoffs)
		if !store.Applied(outcome.Err) { // each further batch would only wait for another timeout
			to, stop = len(s.results), outcome.Err
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		q.Failed.Add(uint64(s.settle(from, to, perKey, outcome)))
		s.answered = to
		return stop
	})
}

// abandon returns the results for a caller that stops waiting.
func (s *submission) abandon(from, to int, cause error) []error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.settle(max(from, s.answered), to, nil, store.Outcome{Err: cause})
	return slices.Clone(s.results[from:to])
}

// settle records a range of results and returns the number of unconfirmed keys. s.mu must be held.
func (s *submission) settle(from, to int, perKey []store.Outcome, outcome store.Outcome) int {
	var unconfirmed []string
	q, failed := s.queue, false
	for i := from; i < to; i++ {
		if perKey != nil {
			outcome = perKey[i-from]
		}
		switch s.results[i] = outcome.Err; {
		case !store.Applied(outcome.Err):
			s.results[i], failed = unconfirmedError{outcome.Err}, true
			cutoff, key := s.called, s.keys[min(i, len(s.keys)):min(i+1, len(s.keys))] // no key means everything
			if s.cutoffs != nil {
				cutoff = cmp.Or(s.cutoffs[i], cutoff)
			}
			q.remember(s.sequence, cutoff, key...)
			unconfirmed = append(unconfirmed, key...)
		case len(s.keys) == 0:
			q.confirmAll(s.sequence, outcome.At)
		case s.cutoffs != nil:
			q.confirmDelete(s.keys[i], s.sequence, s.cutoffs[i], outcome.At)
		default:
			q.Confirm(s.keys[i], s.sequence, outcome.At)
		}
	}
	if failed {
		q.target.Evict(unconfirmed) // after remember, which stops further reads from Redis
	}
	return len(unconfirmed)
}
