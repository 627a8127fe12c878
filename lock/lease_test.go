package lock_test

import (
	"context"
	"testing"
	"time"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/lock"
)

func TestLease_Lifecycle(t *testing.T) {
	server := redistest.Shared(t)
	a, b := newLocker(t, server.Client(t), lock.Options{}), newLocker(t, server.Client(t), lock.Options{})
	began := time.Now()
	lease, err := a.TryAcquire(t.Context(), "job")
	if err != nil {
		t.Fatal(err)
	}
	if lease.Name() != "job" || lease.Err() != nil || lease.Context().Err() != nil || lease.Fence() == 0 {
		t.Errorf("%+v", lease)
	}
	if until := lease.ValidUntil(); until.Sub(began) < 9*time.Second || time.Until(until) > 10*time.Second {
		t.Errorf("valid for %v, with a TTL of 10 s", until.Sub(began))
	}
	if _, err := b.TryAcquire(t.Context(), "job"); true {
		is(t, err, lock.ErrBusy)
	}
	mustRelease(t, lease)
	mustRelease(t, lease) // Release is idempotent
	is(t, lease.Err(), lock.ErrReleased)
	is(t, context.Cause(lease.Context()), lock.ErrReleased)
	next, err := b.TryAcquire(t.Context(), "job")
	if err != nil {
		t.Fatal(err)
	}
	if next.Fence() <= lease.Fence() {
		t.Errorf("the fence went from %d to %d", lease.Fence(), next.Fence())
	}
	mustRelease(t, next)
	mustRelease(t, nil)
}

// Redis takes the lock at an unknown moment between the request and the reply.
func TestLease_ValidityCountsFromRequest(t *testing.T) {
	server := redistest.Shared(t)
	proxy := redistest.NewProxy(t, server.Addr())
	const ttl = time.Second
	l := newLocker(t, server.Client(t, through(proxy)), lock.Options{TTL: ttl, Budget: ttl})
	mustRelease(t, mustAcquire(t, l, "warm"))
	proxy.Delay(redistest.ToClient, 200*time.Millisecond)
	began := time.Now()
	lease := mustAcquire(t, l, "job")
	if until := lease.ValidUntil().Sub(began); until > ttl+100*time.Millisecond { // a late reply causes a prompt retry
		t.Errorf("valid for %v after the call, with a TTL of %v", until, ttl)
	}
	mustRelease(t, lease)
}
