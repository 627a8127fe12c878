package pending

import (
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
// keys without a reply count as unconfirmed until then. Once an invalidation has failed while its node's circuit breaker
// is open, further ones are unconfirmed at once, and are sent when it closes.
func (q *Queue) Submit(ctx context.Context, keys []string) []error {
	return q.SubmitBefore(ctx, keys, nil)
}

// SubmitBefore is like Submit, but spares the values that were written after each key's cutoff.
func (q *Queue) SubmitBefore(ctx context.Context, keys []string, cutoffs []store.Cutoff) []error {
	if q.rt.Redis == nil {
		return q.sendLocally(ctx, keys, cutoffs)
	}
	sequence := q.Next()
	q.target.Evict(keys)

	s, from := q.join(keys, cutoffs, q.cutoffsOfCall(ctx, keys), sequence)
	to := from + max(1, len(keys))
	defer q.release(s)
	if from == 0 {
		background := detach.Borrow(ctx)
		defer background.Release()
		if !q.rt.Sends.Go(func() { s.run(background) }) {
			s.fail(ErrClosed)
		}
	}

	select {
	case <-s.done:
		return s.results[from:to:to]
	case <-ctx.Done():
		return s.abandon(from, to, ctx.Err())
	}
}

// cutoffsOfCall returns the cutoffs that spare the values which are written from now on, or nil if those need no
// protection.
func (q *Queue) cutoffsOfCall(ctx context.Context, keys []string) []store.Cutoff {
	if !q.OnlyCopy || len(keys) == 0 {
		return nil
	}
	cutoffs := make([]store.Cutoff, len(keys))
	for i, key := range keys {
		cutoffs[i] = store.CutoffOfCall(q.rt.TimeOn(ctx, key))
	}
	return cutoffs
}

// sendLocally is SubmitBefore for a client without Redis, whose store confirms everything at once.
func (q *Queue) sendLocally(ctx context.Context, keys []string, cutoffs []store.Cutoff) []error {
	_, outcome := q.target.Send(ctx, nil, keys, cutoffs)
	err := outcome.Err
	select {
	case <-q.rt.Closing:
		err = ErrClosed
	default:
	}
	return slices.Repeat([]error{err}, max(1, len(keys)))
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
func (q *Queue) join(keys []string, cutoffs, called []store.Cutoff, sequence uint64) (s *submission, from int) {
	grouped := q.mayGroup(keys)

	q.groupMu.Lock()
	defer q.groupMu.Unlock()
	if grouped && q.waiting != nil && len(q.waiting.keys)+len(keys) <= transport.MaxBatch {
		return q.waiting, q.waiting.add(keys, cutoffs, called, sequence)
	}

	s = &submission{
		queue:    q,
		keys:     keys,
		cutoffs:  cutoffs,
		called:   called,
		sequence: sequence,
		results:  make([]error, max(1, len(keys))),
		done:     make(chan struct{}),
	}
	s.users.Store(2) // the caller and the sender
	if !grouped {
		q.sending++
		return s, 0
	}

	q.startWaitingLocked() // it is full
	s.turn = make(chan struct{})
	q.waiting = s
	if q.sending < maxSending {
		q.startWaitingLocked()
	} else { // it will probably grow as large as the previous group
		s.keys = slices.Grow(s.keys, q.lastGroup)
		s.results = slices.Grow(s.results, q.lastGroup)
	}
	return s, 0
}

// mayGroup reports whether the keys of a call may share a submission. On a cluster, a group would return only when its
// slowest node does, and would save nothing, because each key needs its own command.
func (q *Queue) mayGroup(keys []string) bool {
	if len(keys) == 0 || len(keys) >= transport.MaxBatch {
		return false
	}
	return q.OneNode || !q.rt.Redis.Clustered()
}

// add adds a call to a submission that has not started, and returns the position of its keys.
func (s *submission) add(keys []string, cutoffs, called []store.Cutoff, sequence uint64) (from int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	from = len(s.keys)
	s.users.Add(1)
	s.called = append(s.called, called...)
	s.sequence = max(s.sequence, sequence)
	s.keys = append(s.keys, keys...)
	s.results = append(s.results, make([]error, len(keys))...)
	if cutoffs != nil || s.cutoffs != nil {
		s.cutoffs = append(padded(s.cutoffs, from), padded(cutoffs, len(keys))...)
	}
	return from
}

// padded returns n zero cutoffs in place of nil.
func padded(cutoffs []store.Cutoff, n int) []store.Cutoff {
	if cutoffs == nil {
		return make([]store.Cutoff, n)
	}
	return cutoffs
}

func (q *Queue) startWaitingLocked() {
	s := q.waiting
	if s == nil {
		return
	}
	close(s.turn)
	q.sending += s.weight()
	q.lastGroup = len(s.keys)
	q.waiting = nil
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
	users := s.users.Add(-1)
	if users > 0 {
		return
	}
	q.groupMu.Lock()
	defer q.groupMu.Unlock()
	q.sending -= s.weight()
	if q.sending < maxSending {
		q.startWaitingLocked()
	}
}

// run waits for the turn of a submission, and sends it.
func (s *submission) run(ctx context.Context) {
	defer s.queue.finish(s)
	if s.turn != nil {
		overdue := retry.Sleep(s.turn, maxGroupDelay)
		if overdue {
			s.queue.start(s)
		}
	}
	s.send(ctx)
}

// fail takes the place of run for a submission that cannot be sent.
func (s *submission) fail(err error) {
	s.queue.start(s)
	defer s.queue.finish(s)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.settle(0, len(s.results), nil, store.Outcome{Err: err})
	s.answered = len(s.results)
}

// submission holds the keys of one or more calls of Submit.
type submission struct {
	queue      *Queue
	turn, done chan struct{}
	users      atomic.Int32 // see Queue.release

	// Until it starts, join changes these under mu.
	keys     []string
	cutoffs  []store.Cutoff // nil, or one per key
	called   []store.Cutoff // the same, for retrying a key without a cutoff; see cutoffsOfCall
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
		perKey, outcome := q.target.Send(ctx, q.rt.Redis.DoEssential, s.keysIn(from, to), cutoffs)
		if !store.Applied(outcome.Err) { // each further batch would only wait for another timeout
			to = len(s.results)
			stop = outcome.Err
		}

		s.mu.Lock()
		defer s.mu.Unlock()
		unconfirmed := s.settle(from, to, perKey, outcome)
		q.Failed.Add(uint64(unconfirmed))
		s.answered = to
		return stop
	})
}

// keysIn returns the keys for a range of results. There are none if the submission invalidates everything.
func (s *submission) keysIn(from, to int) []string {
	if len(s.keys) == 0 {
		return nil
	}
	return s.keys[from:to]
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
	failed := false
	for i := from; i < to; i++ {
		if perKey != nil {
			outcome = perKey[i-from]
		}
		if store.Applied(outcome.Err) {
			s.results[i] = outcome.Err
			s.confirm(i, outcome.Removal)
			continue
		}

		s.results[i] = unconfirmedError{outcome.Err}
		key := s.keysIn(i, i+1)
		s.queue.remember(s.sequence, s.retryCutoff(i), key...)
		unconfirmed = append(unconfirmed, key...)
		failed = true
	}
	if failed {
		s.queue.target.EvictAgain(unconfirmed) // after remember, which stops further reads from Redis
	}
	return len(unconfirmed)
}

// confirm records that Redis has applied the invalidation at a position.
func (s *submission) confirm(i int, removed store.Removal) {
	switch {
	case len(s.keys) == 0:
		s.queue.confirmAll(s.sequence, removed)
	case s.cutoffs != nil:
		s.queue.confirmDelete(s.keys[i], s.sequence, s.cutoffs[i], removed)
	default:
		s.queue.Confirm(s.keys[i], s.sequence, removed)
	}
}

// retryCutoff returns the cutoff with which the invalidation at a position is retried.
func (s *submission) retryCutoff(i int) store.Cutoff {
	switch {
	case s.cutoffs != nil && s.cutoffs[i] != store.Cutoff{}:
		return s.cutoffs[i]
	case s.called != nil:
		return s.called[i]
	}
	return store.Unlimited
}
