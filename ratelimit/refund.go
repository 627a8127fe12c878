package ratelimit

import (
	"cmp"
	"context"
	"time"

	"github.com/go-nearside/nearside/internal/errlist"
	"github.com/go-nearside/nearside/internal/option"
	"github.com/go-nearside/nearside/internal/transport"
)

// GiveBack refunds a call, so that only failures count. Unlike checking with Peek, this also limits
// concurrent guesses:
//
//	r, err := limiter.Allow(ctx, user, attempts) // before checking the password
//	if r.Allowed && passwordIsRight {
//		err = limiter.GiveBack(ctx, r)
//	}
//
// Capacity that time has already restored is not refunded again. GiveBack does nothing if the call
// was not charged or is already settled, and it ignores the cancellation of ctx.
//
// If Redis does not reply, the outcome is unknown, and further calls return the same error rather
// than risk a second refund. A call that Redis did not decide in time (see [Result].Source) may
// still be charged later, and cannot be refunded.
func (l *Limiter) GiveBack(ctx context.Context, r Result) error {
	if l.open.Err() != nil {
		return opError("give back", ErrClosed)
	}
	if _, err := l.settle(context.WithoutCancel(ctx), r, 0); err != nil {
		return opError("give back", err)
	}
	return nil
}

// Settle corrects an allowed call to its actual cost, such as the tokens that a request turned out to
// use. A lower cost is refunded as by [Limiter.GiveBack], whose other rules also apply. A higher cost is
// charged regardless of the limits: a window is filled at most to its count, and a token bucket can be
// overdrawn up to ten times its capacity, which delays later calls.
//
// The result of AllowAll can be settled only if all its requests had the same cost.
func (l *Limiter) Settle(ctx context.Context, r Result, actual int64) error {
	if l.open.Err() != nil {
		return opError("settle", ErrClosed)
	}
	if actual < 0 || actual >= maxExact/2 {
		return opError("settle", option.Refuse("the cost", actual, "must be at least 0 and below 2^52"))
	}
	for c := r.charged; c != nil; c = c.next {
		if c.cost != r.charged.cost {
			return opError("settle", option.Refuse("the result", "for requests with different costs", "reserve the variable cost in a separate call"))
		}
	}
	for c := r.shadowCharged; c != nil; c = c.next {
		if c.cost != cmp.Or(r.charged, r.shadowCharged).cost { // that must not fail the call
			r.shadowCharged = nil
			break
		}
	}
	if _, err := l.settle(context.WithoutCancel(ctx), r, actual); err != nil {
		return opError("settle", err)
	}
	return nil
}

// settle corrects each charge of a result to the actual cost. It returns the corrections by charge.
func (l *Limiter) settle(ctx context.Context, r Result, actual int64) (now map[*call]*call, err error) {
	defer l.settleShadows(ctx, r.shadowCharged, actual)
	now = map[*call]*call{}
	var commands []*transport.Command
	for c := r.charged; c != nil; c = c.next {
		if c.settled.Swap(true) {
			if refundErr := c.refundErr.Load(); refundErr != nil {
				err = errlist.Join(err, *refundErr)
			}
			continue
		}
		if !c.settledLocally.Swap(true) {
			l.locals.settle(c, actual-c.cost, time.Now())
		}
		if c.result.Source != SourceRedis || actual == c.cost {
			continue
		}
		back := &call{key: c.key, cost: actual - c.cost, limits: c.limits, buckets: c.buckets, settles: c}
		back.command = back.script(ctx)
		now[c] = back
		commands = append(commands, back.command)
	}
	if len(commands) == 0 {
		return now, err
	}
	sent := l.calls.Do(ctx, commands...)
	for c, back := range now {
		failed := sent
		if failed == nil {
			failed = back.read()
		}
		if transport.Unknown(failed) {
			c.refundErr.Store(&failed)
		} else if failed != nil {
			c.settled.Store(false) // a retry may succeed
		}
		err = errlist.Join(err, failed)
		l.refusals.forget(c.key) // a denied call may be allowed now
	}
	return now, err
}
