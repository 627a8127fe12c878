package transport

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/retry"
)

const (
	maxFailures         = 5 // consecutive; more than one or two broken connections can cause
	healthCheckInterval = time.Second
)

// breaker is the circuit breaker of one node. It opens after maxFailures consecutive round trips
// have failed. While it is open, calls are rejected without waiting, and a goroutine checks the
// node until it replies. Essential calls are rejected only once one of them has failed while it is open.
type breaker struct {
	server *server
	runner *Runner

	// These are written under mu. They are atomic so that calls to a healthy node need no lock.
	open            atomic.Bool
	failures        atomic.Int32
	essentialFailed atomic.Bool // since it opened

	mu       sync.Mutex
	closedAt time.Time     // earlier round trips do not count
	lastErr  error         // the latest failure
	budget   time.Duration // the longest of the calls rejected since the last health check
}

// errInconclusive is the outcome of a round trip that does not show whether the node is healthy.
var errInconclusive = errors.New("inconclusive")

// rejects reports whether a call with the given budget must fail without being sent.
func (b *breaker) rejects(budget time.Duration, flags callFlags) bool {
	if !b.open.Load() || flags&ignoreBreaker != 0 {
		return false
	}
	if flags&essential != 0 && !b.essentialFailed.Load() {
		return false
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.budget = max(b.budget, budget) // a node that is too slow for reads may still accept deletes
	return true
}

// record counts the outcome of a round trip. If that opens the breaker, the health checks read key.
func (b *breaker) record(began time.Time, key string, outcome error) {
	if outcome == errInconclusive || outcome == nil && b.failures.Load() == 0 {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case b.open.Load() || began.Before(b.closedAt):
	case outcome == nil:
		b.failures.Store(0)
	case b.failures.Add(1) == maxFailures:
		b.lastErr = outcome
		b.open.Store(true)
		key := strings.Clone(key)
		b.server.background.Go(func() { b.checkHealth(began.Add(healthCheckInterval), key) })
	}
}

// recordCall notes the failure of an essential call. err is the error of the whole call.
func (b *breaker) recordCall(flags callFlags, err error, cmds []*Command) {
	if flags&essential == 0 || !b.open.Load() {
		return
	}
	callerLeft := Classify(err) == Caller
	if callerLeft || outcome(err, cmds) == nil {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.essentialFailed.Store(b.open.Load())
}

// checkHealth closes the breaker once the node replies or no longer owns key. Intervals are measured from
// the start of an attempt, so that the time spent waiting for a lost reply does not delay recovery.
func (b *breaker) checkHealth(next time.Time, key string) {
	ctx := b.server.ctx
	for retry.Sleep(ctx.Done(), time.Until(next)) {
		next = time.Now().Add(healthCheckInterval)
		b.mu.Lock()
		budget := max(b.budget, b.runner.budget)
		b.budget = 0
		b.mu.Unlock()

		// PING would miss errors such as CLUSTERDOWN, and GET might transfer a large value.
		cmds := []*Command{NewCommand(context.Background(), "getrange", key, 0, 0)}
		err := b.runner.do(ctx, budget, cmds)
		result := outcome(err, cmds)
		if err == nil {
			err = cmds[0].Err()
		}
		b.server.observe(err)
		switch {
		case result == nil || b.server.reassigned(key, b):
			b.close()
			return
		case result != errInconclusive:
			b.mu.Lock()
			b.lastErr = result
			b.mu.Unlock()
		}
	}
}

func (b *breaker) close() {
	b.mu.Lock()
	b.closedAt = time.Now()
	b.budget = 0
	b.failures.Store(0)
	b.essentialFailed.Store(false)
	b.open.Store(false)
	b.mu.Unlock()
	b.server.notifyRecovered()
}

// failure returns the latest failure if the breaker is open, and otherwise nil.
func (b *breaker) failure() error {
	if !b.open.Load() {
		return nil
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.lastErr
}

// outcome returns the result of a round trip for the breaker. err is the error of the whole round trip.
func outcome(err error, cmds []*Command) error {
	if err != nil {
		return nodeFailure(err)
	}
	for _, cmd := range cmds {
		if err := nodeFailure(cmd.Err()); err != nil && err != errInconclusive {
			return err
		}
	}
	return nil
}

// nodeFailure returns err if it shows that the node is unavailable, nil if it is a reply from a
// working node, and otherwise errInconclusive.
func nodeFailure(err error) error {
	switch Classify(err) {
	case ClusterDown, MasterDown:
		if redis.IsTryAgainError(err) || redis.IsNoReplicasError(err) || redis.HasErrorPrefix(err, "CLUSTERDOWN Hash slot") ||
			errors.Is(err, redis.ErrClusterTopologyUnhealthy) {
			return nil // only some slots, or only writes, are affected
		}
		return err
	case Timeout:
		if errors.Is(err, ErrConnecting) {
			return errInconclusive
		}
		return err
	case Transport, Pool, Loading, Busy, MaxClients, Unauthenticated, Other:
		return err
	case Caller, Closed, BreakerOpen:
		return errInconclusive
	}
	return nil
}
