package lock

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/option"
	"github.com/go-nearside/nearside/internal/transport"
)

// OncePer runs a job once for a period, across all processes that call it:
//
//	ran, err := locker.OncePer(ctx, "invoices", lock.Day(time.Now().In(berlin)), writeInvoices)
//
// The first caller runs work under the lock with the job's name, and the others wait. After a success,
// every call for the period returns false and nil. If work fails or its process dies, the next call
// runs it. While Redis is unavailable, OncePer waits like Acquire, so give ctx a deadline. Once Redis has
// evicted keys, a job that has no record of a completion does not start, and the error is ErrUnavailable.
//
// If ran is true, the error is that of work, or reports that another process may run the job too:
// the lock was lost (ErrLost), or Redis has not confirmed the completion. Redlock is not supported.
func (l *Locker) OncePer(ctx context.Context, name string, period Period, work func(ctx context.Context, lease *Lease, period Period) error) (ran bool, err error) {
	return l.oncePer(ctx, name, period, l.acquire, work)
}

// TryOncePer is like [Locker.OncePer], but does not wait. It returns ErrBusy if the job is running,
// for this period or another.
func (l *Locker) TryOncePer(ctx context.Context, name string, period Period, work func(ctx context.Context, lease *Lease, period Period) error) (ran bool, err error) {
	return l.oncePer(ctx, name, period, l.attemptOnce, work)
}

type acquireFunc func(context.Context, lockSpec) (*Lease, error)

var errNoWork = option.Refuse("work", "nil", "must be a function")

func (l *Locker) oncePer(ctx context.Context, name string, period Period, acquire acquireFunc, work func(context.Context, *Lease, Period) error) (bool, error) {
	p, err := l.jobSpec(name, period)
	if work == nil {
		err = errNoWork
	} else if period.Key == "" {
		err = option.Refuse("Period.Key", `""`, "must identify the period; see Hour, Day and Month")
	}
	if err != nil {
		return false, opError("once", name, err)
	}
	j := job{lockSpec: p, retention: min(max(0, time.Until(period.End)), maxPeriod) + periodRetention}
	return l.runJob(ctx, j, acquire, func(ctx context.Context, lease *Lease) error { return work(ctx, lease, period) })
}

// Once is like [Locker.OncePer] for periods of a fixed length that begin with their first call. Prefer
// OncePer for calendar periods.
//
// If Once is called once per period, a call that is up to a tenth of the period early starts the next
// one, which allows for clock differences. If it is polled at least four times per period, each period
// lasts its full length and the next one follows without drift. A changed length applies to the
// current period.
func (l *Locker) Once(ctx context.Context, name string, period time.Duration, work func(ctx context.Context, lease *Lease) error) (ran bool, err error) {
	p, err := l.jobSpec(name, Period{})
	if work == nil {
		err = errNoWork
	} else if period < minTTL || period > maxPeriod {
		err = option.Refuse("the period", period, fmt.Sprintf("must be %v to %v", minTTL, maxPeriod))
	}
	if err != nil {
		return false, opError("once", name, err)
	}
	return l.runJob(ctx, job{lockSpec: p, length: period, retention: p.ttl + waiterRetention}, l.acquire, work)
}

const (
	maxPeriod       = 10 * 365 * 24 * time.Hour
	periodRetention = 35 * 24 * time.Hour
	waiterRetention = 10 * time.Second // for callers that waited for the lock beyond the end of their period
)

// Completed reports whether a job has succeeded for a period. The zero Period means the latest period
// of [Locker.Once]. Use [Locker.Look] to see whether the job is running.
func (l *Locker) Completed(ctx context.Context, name string, period Period) (bool, error) {
	record, err := l.onRecord(ctx, "get", name, period)
	done := strings.HasSuffix(record, " done")
	if err != nil || done {
		return done, err
	}
	if err := l.evictions.Check(ctx, l.nodes[0].calls); err != nil {
		return false, opError("job", name, fmt.Errorf("%w: %w", ErrUnavailable, err))
	}
	return false, nil
}

// ResetCompletion makes the next call run a job again for a period. The zero Period means the latest
// period of [Locker.Once].
func (l *Locker) ResetCompletion(ctx context.Context, name string, period Period) error {
	_, err := l.onRecord(ctx, "del", name, period)
	return err
}

// onRecord runs a command on a job's completion record.
func (l *Locker) onRecord(ctx context.Context, verb, name string, period Period) (string, error) {
	p, err := l.jobSpec(name, period)
	if err != nil {
		return "", opError("job", name, err)
	}
	command := transport.NewCommand(ctx, verb, p.result)
	err = l.nodes[0].calls.DoIgnoringBreaker(ctx, command)
	if err == nil {
		err = command.Err()
	}
	switch {
	case err == nil, err == redis.Nil:
		text, _ := command.Val().(string)
		return text, nil
	case transport.Unknown(err):
		return "", opError("job", name, fmt.Errorf("%w: %w", ErrUnknown, err))
	}
	return "", opError("job", name, fmt.Errorf("%w: %w", ErrUnavailable, err))
}
