package lock_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/lock"
)

// TestRelease_RetriesAfterErrorReply checks that a release is retried after an error reply as well as after a
// missing one.
func TestRelease_RetriesAfterErrorReply(t *testing.T) {
	server := redistest.Start(t)
	l, other := newLocker(t, server.Client(t), lock.Options{TTL: time.Hour}), newLocker(t, server.Client(t), lock.Options{})
	lease := mustAcquire(t, l, "job")
	server.Config(t, "min-replicas-to-write", "1")
	is(t, lease.Release(t.Context()), lock.ErrUnavailable)
	server.Config(t, "min-replicas-to-write", "0")
	mustRelease(t, mustAcquire(t, other, "job"))
}

// TestRelease_BacklogCompletesAfterOutage_Long checks that all pending releases complete when Redis returns, so
// that no lock waits for its TTL.
func TestRelease_BacklogCompletesAfterOutage_Long(t *testing.T) {
	redistest.Slow(t)
	const locks = 3000
	server := redistest.Start(t)
	l := newLocker(t, server.Client(t), lock.Options{TTL: time.Hour, RenewEvery: lock.Off})
	leases := make([]*lock.Lease, locks)
	for i := range leases {
		leases[i] = mustAcquire(t, l, fmt.Sprint(i))
	}
	server.Pause(t)
	var all sync.WaitGroup
	for _, lease := range leases {
		all.Go(func() {
			// On a busy machine, some calls time out before they are sent.
			if err := lease.Release(t.Context()); !errors.Is(err, lock.ErrUnavailable) {
				is(t, err, lock.ErrUnknown)
			}
		})
	}
	all.Wait()
	server.Resume(t)
	redistest.Eventually(t, "all are free", func() bool { return l.Releasing() == 0 })
	for i := range leases {
		key, _, _ := l.Keys(fmt.Sprint(i))
		if server.Admin().Exists(t.Context(), key).Val() != 0 {
			t.Fatalf("%d is orphaned", i)
		}
	}
	if n := l.Stats().LeftBehind; n != 0 {
		t.Errorf("%d were left behind", n)
	}
}

// TestFence_SlowSourceDoesNotLoseLease checks that the time spent in the fence source counts toward the first
// renewal.
func TestFence_SlowSourceDoesNotLoseLease(t *testing.T) {
	const ttl = time.Second
	l := newLocker(t, redistest.Shared(t).Client(t), lock.Options{TTL: ttl, FenceSource: func(context.Context, string) (uint64, error) {
		time.Sleep(ttl * 7 / 10)
		return 1, nil
	}})
	lease := mustAcquire(t, l, "job")
	redistest.Eventually(t, "the lease was renewed", func() bool { return lease.Err() != nil || time.Until(lease.ValidUntil()) > ttl/2 })
	mustRelease(t, lease)
}

func TestRenewal_DetectsOverwrittenLock(t *testing.T) {
	server := redistest.Shared(t)
	l := newLocker(t, server.Client(t), lock.Options{TTL: time.Minute, RenewEvery: 50 * time.Millisecond})
	for name, overwrite := range map[string]func(key string) error{
		"a text": func(key string) error { return server.Admin().Set(t.Context(), key, "something else", 0).Err() },
		"a set": func(key string) error {
			server.Admin().SAdd(t.Context(), key+":set", "x")
			return server.Admin().Rename(t.Context(), key+":set", key).Err() // a renewal must never find the key missing
		},
	} {
		lease := mustAcquire(t, l, name)
		key, _, _ := l.Keys(name)
		mustNil(t, overwrite(key))
		awaitEnd(t, lease)
		lostBy(t, lease.Err(), lock.ReasonTaken)
	}
}
