package lock

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/go-nearside/nearside/internal/detach"
	"github.com/go-nearside/nearside/internal/retry"
	"github.com/go-nearside/nearside/internal/telemetry"
)

// Lease represents one acquisition of a lock. It is safe for concurrent use.
type Lease struct {
	locker *Locker
	spec   lockSpec
	owner  string
	fence  uint64
	begun  time.Time

	ctx  context.Context         // for renewals; independent of the caller's context
	work context.Context         // ctx with the caller's values, for the application
	end  context.CancelCauseFunc // only the first cause counts

	next    time.Time     // the next renewal; owned by tick
	backoff retry.Backoff // for failed renewals; owned by tick

	span        telemetry.Span // lasts as long as the lease
	releaseArgs release        // the arguments of the release; written before Release

	release  sync.Once
	released chan struct{} // closed when Release has ended
	outcome  error         // of Release; written before released is closed

	mu       sync.Mutex
	timer    *time.Timer    // guarded by mu; runs tick
	deadline *time.Timer    // guarded by mu; ends the lease even if a renewal hangs
	renewed  time.Time      // guarded by mu; the send time of the last confirmed acquire or renewal
	lost     map[*node]bool // guarded by mu; the Redlock nodes that have lost the lock
}

func newLease(ctx context.Context, l *Locker, p lockSpec, owner string, fence uint64, sent time.Time) *Lease {
	lease := &Lease{locker: l, spec: p, owner: owner, fence: fence, begun: sent, renewed: sent, released: make(chan struct{})}
	lease.releaseArgs = release{spec: p, owner: owner}
	ctx, lease.span = l.tracing.hold(ctx, fence)
	lease.ctx, lease.end = l.withHolder(detached(ctx), p, fence, nil)
	lease.work = detach.WithValues(lease.ctx, ctx)
	return lease
}

// Name returns the name of the lock.
func (l *Lease) Name() string { return l.spec.name }

// Context returns the context for work done under the lock. It is canceled when the lease ends,
// with a *LostError, ErrReleased or ErrClosed as its cause (context.Cause).
//
// Cache reads with it reflect every invalidation that was confirmed before the lock was acquired.
//
// It has the values, but not the deadline or cancellation, of the context that acquired the lock.
// If the lease outlives the request, do not acquire it with a pooled context such as *gin.Context.
func (l *Lease) Context() context.Context { return l.work }

// Err returns nil while the lock is held, and afterward the cause of [Lease.Context]. It checks the
// local clock without contacting Redis.
func (l *Lease) Err() error {
	if l.ctx.Err() == nil && l.remaining() <= 0 {
		l.lose(ReasonExpired)
	}
	return context.Cause(l.ctx)
}

// Fence returns the fencing token, which is higher than that of every earlier lease on the name. Send
// it with each write, and have the resource reject tokens lower than the highest it has seen.
func (l *Lease) Fence() uint64 { return l.fence }

// ValidUntil returns the time at which the lease expires unless renewed: one TTL after the last
// confirmed request was sent, minus 1% and 2 ms for clock drift.
func (l *Lease) ValidUntil() time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.renewed.Add(l.spec.validity())
}

// validity is how long a lock is guaranteed to be held after the request was sent, allowing for clock drift.
func (p *lockSpec) validity() time.Duration { return p.ttl - p.ttl/100 - 2*time.Millisecond }

// remaining returns the time until the lease expires. The monotonic clock stops while the machine is
// suspended and the wall clock can be set back, so it uses whichever has advanced further.
func (l *Lease) remaining() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	return l.spec.validity() - max(now.Sub(l.renewed), now.Round(0).Sub(l.renewed.Round(0)))
}

// finish ends the lease with a cause. It reports false if the lease had already ended with another.
func (l *Lease) finish(cause error) bool {
	l.end(cause)
	if context.Cause(l.ctx) != cause {
		return false
	}
	l.mu.Lock()
	l.timer.Stop()
	l.deadline.Stop()
	l.mu.Unlock()
	l.locker.forget(l)
	l.locker.tracing.end(l, cause)
	return true
}

// lose ends the lease with a LostError.
func (l *Lease) lose(reason Reason) {
	if !l.finish(&LostError{l.spec.name, reason}) {
		return
	}
	l.locker.stats.lost(reason)
	if reason != ReasonExpired { // expiry implies an outage, which needs no warning per lock
		l.locker.options.Logger.Warn("nearside: a held lock was lost; check for a call to Free, a deleted key, eviction by maxmemory-policy, "+
			"or a Redis restart or failover", "name", l.spec.name, "reason", string(reason))
	}
}

// startTimers schedules renewal and expiry. Timers avoid a goroutine per lease.
func (l *Lease) startTimers() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.backoff = retry.Backoff{Min: 20 * time.Millisecond, Max: 200 * time.Millisecond}
	l.next = l.renewed.Add(l.spec.nextRenewal()) // the fence source may have taken long
	l.timer = time.AfterFunc(l.tickDelay(), l.tick)
	l.deadline = time.AfterFunc(l.spec.validity()-time.Since(l.renewed), func() { _ = l.Err() })
}

// tickDelay returns the time until the next tick. It is at most a second, so that an expired lease is noticed
// soon after the machine resumes from suspension.
func (l *Lease) tickDelay() time.Duration {
	return max(0, min(time.Until(l.next), max(l.spec.ttl/10, time.Millisecond), time.Second))
}

// tick checks the lease for expiry and renews it when due.
func (l *Lease) tick() {
	if !l.locker.work.Enter() {
		return
	}
	defer l.locker.work.Leave()
	if l.Err() != nil || !time.Now().Before(l.next) && !l.renewIfDue() {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.ctx.Err() == nil {
		l.timer.Reset(l.tickDelay())
	}
}

// renewIfDue renews the lease, unless renewal is off or MaxHold has passed, and schedules the next renewal.
// It reports false if the lease was lost.
func (l *Lease) renewIfDue() bool {
	o := &l.locker.options
	tooLong := o.MaxHold != Off && time.Since(l.begun) >= o.MaxHold
	if tooLong {
		o.Logger.Warn("nearside: a lock exceeded Options.MaxHold and is no longer renewed; check whether the work is stuck", "name", l.spec.name)
	}
	if tooLong || l.spec.renewEvery == Off {
		l.next = time.Now().Add(l.spec.ttl)
		return true
	}
	switch reason, confirmed := l.renew(); {
	case confirmed:
		l.next = time.Now().Add(l.spec.nextRenewal())
		l.backoff.Reset()
	case reason != "":
		l.lose(reason)
		return false
	default:
		l.next = time.Now().Add(l.backoff.Next())
	}
	return true
}

// nextRenewal returns the renewal interval with 10% jitter, so that many locks do not renew together.
func (p *lockSpec) nextRenewal() time.Duration {
	if p.renewEvery == Off {
		return p.ttl
	}
	return time.Duration((0.9 + 0.1*rand.Float64()) * float64(p.renewEvery))
}

// renew resets the lock's TTL. A non-empty reason means that the lock is lost.
func (l *Lease) renew() (reason Reason, confirmed bool) {
	locker := l.locker
	ctx, cancel := context.WithTimeout(l.ctx, l.remaining()/2) // leaves time for a retry
	defer cancel()
	count := locker.broadcast(ctx, outcomeHeld, l.renewOn)
	lost := len(locker.nodes) - count.quorum()
	switch {
	case count.agreed:
		l.mu.Lock()
		l.renewed = count.sent
		if l.ctx.Err() == nil {
			l.deadline.Reset(l.spec.validity() - time.Since(l.renewed))
		}
		l.mu.Unlock()
		locker.recordExternalFence(ctx, l.spec, l.owner, l.fence)
		return "", true
	case count.of[outcomeTaken] > lost:
		return ReasonTaken, false
	case count.of[outcomeTaken]+count.of[outcomeMissing] > lost:
		return ReasonMissing, false
	}
	return "", false
}

// renewOn renews the lock on one node. A Redlock node that has lost the lock acquires it again at the next
// renewal. Otherwise the lock would not survive a rolling restart.
func (l *Lease) renewOn(ctx context.Context, n *node) response {
	if l.setMissing(n, false) {
		a := n.acquire(ctx, l.spec, l.owner, false)
		if a.outcome != outcomeHeld {
			l.setMissing(n, true)
		}
		return a
	}
	a := n.renew(ctx, l.spec, l.owner, 0)
	if a.outcome == outcomeMissing && len(l.locker.nodes) > 1 {
		l.setMissing(n, true)
	}
	return a
}

// setMissing records whether a node has lost the lock, and returns the previous value.
func (l *Lease) setMissing(n *node, now bool) (before bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	before = l.lost[n]
	if l.lost == nil && now {
		l.lost = map[*node]bool{}
	}
	if l.lost != nil {
		l.lost[n] = now
	}
	return before
}

// Release releases the lock and is usually deferred. It ignores the cancellation of ctx, takes at most
// 2*Budget, is idempotent and accepts a nil lease.
//
// It returns a *LostError if the lock was lost, in which case another owner may have done the same
// work. ErrClosed means that Locker.Close has already tried to release it. After ErrUnknown or
// ErrUnavailable, the release is retried in the background until the lock expires.
func (l *Lease) Release(ctx context.Context) error {
	if l == nil {
		return nil
	}
	l.release.Do(func() {
		defer close(l.released)
		l.outcome = l.doRelease(context.WithoutCancel(ctx))
	})
	return l.outcome
}

// forceRelease releases the lock of a holder that ignored Close. The holder may still be working, so its own
// Release returns ErrClosed.
func (l *Lease) forceRelease() {
	l.release.Do(func() {
		defer close(l.released)
		_ = l.doRelease(context.Background()) // a failure is counted in Stats.LeftBehind
		l.outcome = opError("release", l.spec.name, ErrClosed)
	})
}

func (l *Lease) doRelease(ctx context.Context) error {
	locker := l.locker
	_ = l.Err() // ends the lease if it has expired
	l.finish(ErrReleased)
	cause := context.Cause(l.ctx) // the first cause wins
	l.spec.end()
	l.releaseArgs.end = time.Now().Add(max(l.spec.ttl, l.releaseArgs.keep))
	count := locker.broadcast(ctx, outcomeHeld, func(ctx context.Context, n *node) response {
		a := retryOnce(ctx, func() response { return n.release(ctx, &l.releaseArgs, locker.channel) })
		if a.second && (a.outcome == outcomeMissing || a.outcome == outcomeTaken) {
			a.outcome = outcomeHeld // the lease was valid, so the first call must have released it
		}
		if a.outcome == outcomeUnknown || a.outcome == outcomeRefused {
			locker.retryRelease(&l.releaseArgs, []*node{n})
		}
		return a
	})
	switch {
	case errors.Is(cause, ErrLost):
		return cause
	case count.agreed:
		return nil
	case count.of[outcomeTaken] > 0:
		locker.stats.lost(ReasonTaken)
		return &LostError{l.spec.name, ReasonTaken}
	case count.of[outcomeMissing] > 0 && l.remaining() <= 0: // renewal stops at Close
		locker.stats.lost(ReasonExpired)
		return &LostError{l.spec.name, ReasonExpired}
	case count.of[outcomeMissing] > 0:
		locker.stats.lost(ReasonMissing)
		return &LostError{l.spec.name, ReasonMissing}
	}
	return opError("release", l.spec.name, count.failure(ctx))
}
