package lock

import (
	"context"
	"errors"
	"time"

	"github.com/go-nearside/nearside/internal/telemetry"
)

// tracing holds a Locker's OpenTelemetry instruments. Lock names are never exported, because they often
// contain IDs.
type tracing struct {
	scope      *telemetry.Scope
	wait, held telemetry.Timer
	stop       func() error // unregisters the metrics callback
}

// errorKinds maps this package's errors to their names in telemetry.
var errorKinds = []telemetry.Known{{Err: ErrUnknown, Kind: "unknown"}, {Err: ErrUnavailable, Kind: "unavailable"}, {Err: ErrClosed, Kind: "closed"}}

func (l *Locker) observe() (t tracing, err error) {
	t.scope = telemetry.Open(l.options.Telemetry, "github.com/go-nearside/nearside/lock")
	t.wait = t.scope.Timer(telemetry.LockWait)
	t.held = t.scope.Timer(telemetry.LockHold)
	t.stop, err = t.scope.Observe([]string{telemetry.LockTries, telemetry.LockLost, telemetry.LocksHeld, telemetry.LockWaiting}, func(r *telemetry.Reading) {
		s := l.Stats()
		for outcome, n := range map[string]uint64{"acquired": s.Acquired, "busy": s.Busy, "unavailable": s.Unavailable, "unknown": s.Unknown} {
			r.Count(telemetry.LockTries, n, telemetry.Outcome, outcome)
		}
		for reason, n := range s.Lost {
			r.Count(telemetry.LockLost, n, telemetry.Cause, string(reason))
		}
		r.Int(telemetry.LocksHeld, int64(s.Held))
		r.Int(telemetry.LockWaiting, int64(s.Waiting))
	})
	return t, err
}

// startAcquire starts the span of an acquisition. The lease's span is its sibling, because it lasts longer.
// Defer end: it treats a nil lease with a nil error as a panic.
func (t *tracing) startAcquire(ctx context.Context) (end func(*Lease, error)) {
	_, span := t.scope.Start(ctx, "lock.acquire")
	began := time.Now()
	return func(lease *Lease, err error) {
		outcome, kind := "failed", ""
		switch {
		case lease != nil:
			outcome = "acquired"
			t.wait.Record(ctx, time.Since(began).Seconds())
		case err == nil:
			kind = "panic"
		case errors.Is(err, ErrBusy):
			outcome = "busy" // a normal result, not an error
		default:
			kind = telemetry.KindOf(err, errorKinds)
		}
		span.Text(telemetry.Outcome, outcome)
		span.End(kind)
	}
}

// hold starts the span of a lease, which is the parent of the holder's work.
func (t *tracing) hold(ctx context.Context, fence uint64) (context.Context, telemetry.Span) {
	ctx, span := t.scope.Start(ctx, "lock.hold")
	span.Int(telemetry.Fence, int64(fence))
	return ctx, span
}

// end ends the span of a lease.
func (t *tracing) end(l *Lease, cause error) {
	t.held.Record(l.ctx, time.Since(l.begun).Seconds())
	kind := ""
	if lost := (*LostError)(nil); errors.As(cause, &lost) {
		kind = string(lost.Reason)
	}
	l.span.End(kind)
}
