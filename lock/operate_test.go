package lock_test

import (
	"context"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/lock"
)

// TestFree_RemovesLockReportedByLook checks that Look and Free work on one server and on three.
func TestFree_RemovesLockReportedByLook(t *testing.T) {
	redlock, err := lock.NewRedlock([]redis.UniversalClient{
		redistest.Start(t).Client(t), redistest.Start(t).Client(t), redistest.Start(t).Client(t),
	}, lock.Options{TTL: 900 * time.Millisecond}) // younger servers cannot vote
	mustNil(t, err)
	closeLater(t, redlock)
	for name, l := range map[string]*lock.Locker{"one": newLocker(t, redistest.Shared(t).Client(t), lock.Options{TTL: 900 * time.Millisecond}), "redlock": redlock} {
		t.Run(name, func(t *testing.T) {
			look := func(held bool) lock.State {
				t.Helper()
				s, err := l.Look(t.Context(), "job")
				if s.Held != held || err != nil {
					t.Errorf("%+v, %v; want held: %v", s, err, held)
				}
				return s
			}
			look(false)
			lease := mustAcquire(t, l, "job")
			if s := look(true); s.Fence < lease.Fence() || name == "one" && s.Fence != lease.Fence() || s.Left <= 0 || s.Left > 900*time.Millisecond {
				t.Errorf("%+v, and the fence is %d", s, lease.Fence())
			}
			for _, want := range []bool{true, false} {
				if held, err := l.Free(t.Context(), "job"); held != want || err != nil {
					t.Errorf("%v, %v; want %v", held, err, want)
				}
			}
			if s := look(false); s.Fence < lease.Fence() || name == "one" && s.Fence != lease.Fence() {
				t.Errorf("the free lock has fence %d, want %d", s.Fence, lease.Fence())
			}
			next := mustAcquire(t, l, "job")
			if next.Fence() <= lease.Fence() {
				t.Errorf("the fence went from %d to %d", lease.Fence(), next.Fence())
			}
			awaitEnd(t, lease)
			lostBy(t, lease.Err(), lock.ReasonTaken, lock.ReasonMissing)
			mustRelease(t, next)
		})
	}
}

func TestLease_TTLCanBeSetPerLock(t *testing.T) {
	redistest.Slow(t)
	l := newLocker(t, redistest.Shared(t).Client(t), lock.Options{RenewEvery: lock.Off})
	short, err := l.TryAcquireTTL(t.Context(), "short", 2*time.Second)
	if err != nil {
		t.Fatal(err)
	}
	if left := time.Until(short.ValidUntil()); left > 2*time.Second {
		t.Errorf("two seconds end in %v", left)
	}
	long, err := l.AcquireTTL(t.Context(), "long", time.Hour)
	mustNil(t, err)
	if left := time.Until(long.ValidUntil()); left < 59*time.Minute {
		t.Errorf("an hour ends in %v", left)
	}
	awaitEnd(t, short)
	lostBy(t, short.Err(), lock.ReasonExpired)
	mustRelease(t, long)
	if _, err := l.AcquireTTL(t.Context(), "never", 0); err == nil {
		t.Error("a TTL of 0 was accepted")
	}
}

// TestWait_ReentrantCallFailsImmediately checks that a nested call for the same lock or flight fails
// immediately instead of deadlocking.
func TestWait_ReentrantCallFailsImmediately(t *testing.T) {
	l := newLocker(t, redistest.Shared(t).Client(t), lock.Options{})
	f, err := lock.NewFlight[string](l)
	mustNil(t, err)
	nothing := func(context.Context, *lock.Lease) error { return nil }
	mustNil(t, l.Do(t.Context(), "job", func(ctx context.Context, lease *lock.Lease) error {
		is(t, l.Do(ctx, "job", nothing), lock.ErrNested)
		_, err := l.Acquire(lease.Context(), "job")
		is(t, err, lock.ErrNested)
		mustNil(t, l.Do(ctx, "another", func(ctx context.Context, _ *lock.Lease) error {
			is(t, l.Do(ctx, "job", nothing), lock.ErrNested)
			return nil
		}))
		return nil
	}))
	lease := mustAcquire(t, l, "job")
	mustRelease(t, lease)
	mustNil(t, l.Do(context.WithoutCancel(lease.Context()), "job", nothing)) // it is free again
	_, err = f.Do(t.Context(), "report", func(ctx context.Context) (string, error) {
		return f.Do(ctx, "report", func(context.Context) (string, error) { return "", nil })
	})
	is(t, err, lock.ErrNested)
}

func TestFree_RemovesAKeyThatIsNotALock(t *testing.T) {
	server := redistest.Shared(t)
	l := newLocker(t, server.Client(t), lock.Options{Budget: 5 * time.Second})
	key, _, _ := l.Keys("job")
	for _, verb := range []string{"set", "lpush"} {
		mustNil(t, server.Admin().Do(t.Context(), verb, key, "other").Err())
		if held, err := l.Free(t.Context(), "job"); !held || err != nil {
			t.Errorf("after %s: %v, %v", verb, held, err)
		}
	}
}
