package lock_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/lock"
)

// TestContext_CanceledAtAnyPoint checks that a call either completes or returns its context's error, whenever
// that context ends, and that the lock is soon free.
func TestContext_CanceledAtAnyPoint(t *testing.T) {
	redistest.Slow(t)
	server := redistest.Shared(t)
	l := newLocker(t, server.Client(t), lock.Options{TTL: time.Minute})
	flight := newFlight(t, l)
	for name, call := range map[string]func(context.Context, string) error{
		"TryAcquire": func(ctx context.Context, name string) error {
			lease, err := l.TryAcquire(ctx, name)
			return errors.Join(err, lease.Release(ctx))
		},
		"Acquire": func(ctx context.Context, name string) error {
			lease, err := l.Acquire(ctx, name)
			return errors.Join(err, lease.Release(ctx))
		},
		"Do": func(ctx context.Context, name string) error {
			return l.Do(ctx, name, func(context.Context, *lock.Lease) error { return nil })
		},
		"Flight": func(ctx context.Context, name string) error {
			_, err := flight.Do(ctx, name, func(context.Context) (report, error) { return report{}, nil })
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			mustNil(t, call(t.Context(), name+"-warm-up"))
			looks := redistest.AtEachEnd(t, func(ctx context.Context, n int) {
				job := fmt.Sprint(name, n)
				if err := call(ctx, job); err != nil && !errors.Is(err, context.Canceled) {
					t.Errorf("canceled at check %d: %v", n, err)
				}
				mustRelease(t, mustAcquire(t, l, job))
			})
			if looks == 0 {
				t.Error("the call never checks its context")
			}
		})
	}
}
