package transport

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/sony/gobreaker/v2"
)

const (
	// tripAfter is how many trips in a row must fail to open a breaker: more than break at once
	// with a connection or two.
	tripAfter = 5
	// openFor is how long a breaker stays open before Redis is tried again.
	openFor = time.Second
)

// breaker knows whether a node is worth asking. It opens after some trips in a row that broke, took
// longer than the budget, or were answered with an error that says that the node serves nobody now.
// While it is open, calls are refused, but for those that must be tried whatever happens. Then the
// key of the next call that is refused is asked for once, behind its caller's back: if Redis answers,
// the breaker closes. So nobody waits for a Redis that is known to fail, and a client that asks
// nothing tries nothing.
type breaker struct {
	all     *breakers
	runner  *Runner // of the node; those of all queues have its connections
	circuit *gobreaker.TwoStepCircuitBreaker[any]
	open    atomic.Bool           // or half-open
	failure atomic.Pointer[error] // that was seen last
}

func newBreaker(all *breakers, runner *Runner) *breaker {
	b := &breaker{all: all, runner: runner}
	b.circuit = gobreaker.NewTwoStepCircuitBreaker[any](gobreaker.Settings{
		Timeout:     openFor,
		ReadyToTrip: func(n gobreaker.Counts) bool { return n.ConsecutiveFailures >= tripAfter },
		OnStateChange: func(_ string, _, to gobreaker.State) {
			b.open.Store(to != gobreaker.StateClosed)
			if to == gobreaker.StateClosed {
				all.noteReplaced()
			}
		},
		IsExcluded: func(err error) bool { // is asked of each outcome
			if err != nil && err != errNoEvidence {
				failure := err // so that only a failure is allocated
				b.failure.Store(&failure)
			}
			return err == errNoEvidence
		},
	})
	return b
}

// errNoEvidence is the outcome of a trip that says nothing about Redis.
var errNoEvidence = errors.New("no evidence")

// watched is a trip that the breaker watches, nil if it does not.
type watched func(outcome error)

// watch must be called before a trip, and what it returns after it.
func (b *breaker) watch() watched {
	done, err := b.circuit.Allow()
	if err != nil {
		return nil
	}
	return done
}

// end says what came of a trip. Only the first time counts.
func (w *watched) end(outcome error) {
	if *w != nil {
		(*w)(outcome)
		*w = nil
	}
}

// outcome is what a trip says about Redis: the error of all of it, or else those of its commands.
func outcome(err error, cmds []*Command) error {
	if err != nil {
		return evidence(err)
	}
	for _, cmd := range cmds {
		if err := cmd.Err(); err != nil && err != redis.Nil {
			if err := evidence(err); err != nil && err != errNoEvidence {
				return err
			}
		}
	}
	return nil
}

// evidence returns an error that says that Redis serves nobody now, errNoEvidence for one that says
// nothing of it, and nil for another, since that is an answer.
func evidence(err error) error {
	if errors.Is(err, ErrConnecting) {
		return errNoEvidence
	}
	switch Classify(err) {
	case ClusterDown, MasterDown:
		// These speak of some slots, or of writes.
		if redis.IsTryAgainError(err) || redis.IsNoReplicasError(err) || redis.HasErrorPrefix(err, "CLUSTERDOWN Hash slot") ||
			errors.Is(err, redis.ErrClusterTopologyUnhealthy) {
			return nil
		}
		return err
	case Timeout, Transport, Pool, Loading, Busy, MaxClients,
		Unauthenticated, Other:
		return err
	case Caller, Closed, BreakerOpen:
		return errNoEvidence
	}
	return nil
}

// refuses reports whether a call is not to be sent. When a trial is due it starts probe, which ends
// the watch.
func (b *breaker) refuses(probe func(watched) bool) bool {
	if !b.open.Load() {
		return false
	}
	if watch := b.watch(); watch != nil && !probe(watch) {
		watch.end(errNoEvidence)
	}
	return true
}

// breakers are the breakers of a client's nodes. Collectors with different budgets share them.
type breakers struct {
	trip     func(took time.Duration, commands int, err error) // hears of each trip; may be nil
	replaced chan struct{}                                     // holds one: a node may have been replaced; nil if there is but one
	budget   time.Duration                                     // of the first collector
	users    atomic.Int64                                      // collectors that are not closed
	owners   []atomic.Pointer[redis.Client]                    // of each slot of a cluster, as was last known

	mu     sync.Mutex
	byNode map[*redis.Client]*breaker // guarded by mu; nil stands for what has no node of its own
}

// noteReplaced notes that a node may have been replaced by one that knows less: a master that failed
// serves again, or another does.
func (s *breakers) noteReplaced() {
	select {
	case s.replaced <- struct{}{}:
	default: // it is noted already, or nobody asks
	}
}

// of returns the breaker of a node. For what has no node of its own, node is nil; rdb is what leads to
// it in both cases.
func (s *breakers) of(node *redis.Client, rdb redis.UniversalClient) *breaker {
	s.mu.Lock()
	defer s.mu.Unlock()
	b := s.byNode[node]
	if b == nil {
		if s.byNode == nil {
			s.byNode = make(map[*redis.Client]*breaker)
		}
		b = newBreaker(s, NewRunner(rdb, s.budget))
		b.runner.Warm()
		s.byNode[node] = b
	}
	return b
}

// distance returns the longest way to a node.
func (s *breakers) distance() (longest time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, b := range s.byNode {
		longest = max(longest, b.runner.Trip())
	}
	return longest
}

// leave ends one collector's use of the nodes. With the last one their connections end; it returns how
// many calls are left.
func (s *breakers) leave(deadline time.Time) (left int) {
	if s.users.Add(-1) > 0 {
		return 0
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, b := range s.byNode {
		left += b.runner.Close(max(0, time.Until(deadline)))
	}
	return left
}

// failure returns what a node that is known to fail failed with last, nil if there is none.
func (s *breakers) failure() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, b := range s.byNode {
		if err := b.failure.Load(); err != nil && b.open.Load() {
			return *err
		}
	}
	return nil
}

// countOpen returns how many nodes failed when they were last tried. If nodes come and go, only those
// count that are tried now, or were asked for within openFor.
func (s *breakers) countOpen(comeAndGo bool) (n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, b := range s.byNode {
		counts := b.circuit.Counts()
		tried := b.circuit.State() == gobreaker.StateOpen || counts.Requests > counts.TotalExclusions
		if b.open.Load() && (tried || !comeAndGo) {
			n++
		}
	}
	return n
}
