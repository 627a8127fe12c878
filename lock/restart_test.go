package lock_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/lock"
)

// connectedLocker returns a locker that has reached its server.
func connectedLocker(t *testing.T, rdb redis.UniversalClient, options lock.Options) *lock.Locker {
	l := newLocker(t, rdb, options)
	redistest.Eventually(t, "the first contact", l.ListedFirstServers)
	return l
}

func TestRestart_LockGetsNoSecondHolder(t *testing.T) {
	for name, restart := range map[string]func(*redistest.Server, testing.TB){
		"empty":           (*redistest.Server).RestartEmpty,
		"from a snapshot": (*redistest.Server).StartAgain,
	} {
		t.Run(name, func(t *testing.T) {
			redistest.Slow(t)
			t.Parallel()
			server, options := redistest.Start(t), lock.Options{TTL: 3 * time.Second, RenewEvery: lock.Off}
			holder, other := newLocker(t, server.Client(t), options), connectedLocker(t, server.Client(t), options)
			if err := server.Admin().Save(t.Context()).Err(); err != nil {
				t.Fatal(err)
			}
			first := mustAcquire(t, holder, "job")

			server.Kill(t)
			restart(server, t)
			mustRelease(t, mustAcquire(t, newLocker(t, server.Client(t), options), "of a new locker"))
			flight, _ := lock.NewFlight[string](other)
			if _, err := flight.Do(t.Context(), "neither waits", func(context.Context) (string, error) { return "", nil }); err != nil {
				t.Fatal(err)
			}
			second := mustAcquire(t, other, "job")
			if first.Err() == nil {
				t.Error("the lock has two holders")
			}
			mustRelease(t, second)
		})
	}
}

func TestRestart_TryAcquireNamesTheCause(t *testing.T) {
	server := redistest.Start(t)
	l := connectedLocker(t, server.Client(t), lock.Options{})
	mustRelease(t, mustAcquire(t, l, "job"))
	server.RestartEmpty(t)

	redistest.Eventually(t, "the refusal", func() bool {
		lease, err := l.TryAcquire(t.Context(), "job")
		if lease != nil {
			t.Fatal("the lock was granted")
		}
		return errors.Is(err, lock.ErrUnavailable) && strings.Contains(err.Error(), "has just started")
	})
}

func TestRestart_ServerWithTheLocksDelaysNothing(t *testing.T) {
	mustNotWait := func(t *testing.T, l *lock.Locker) {
		redistest.Eventually(t, "a lock", func() bool {
			lease, err := l.TryAcquire(t.Context(), "other")
			if err != nil && strings.Contains(err.Error(), "has just started") {
				t.Fatal(err)
			}
			return err == nil && lease.Release(t.Context()) == nil
		})
	}

	t.Run("append-only file", func(t *testing.T) {
		server := redistest.Start(t, "--appendonly", "yes", "--appendfsync", "always")
		l := connectedLocker(t, server.Client(t), lock.Options{})
		server.Kill(t)
		server.StartAgain(t)
		mustNotWait(t, l)
	})
	t.Run("promotion", func(t *testing.T) {
		primary := redistest.Start(t)
		proxy := redistest.NewProxy(t, primary.Addr())
		l := connectedLocker(t, primary.Client(t, func(o *redis.Options) { o.Addr = proxy.Addr() }), lock.Options{})
		replica := primary.Replica(t)
		replica.CatchUp(t)
		primary.Kill(t)
		if err := replica.Admin().Do(t.Context(), "replicaof", "no", "one").Err(); err != nil {
			t.Fatal(err)
		}
		proxy.Lead(replica.Addr())
		mustNotWait(t, l)
	})
}

// A monthly job must not run again because Redis has evicted the record of its completion.
func TestEviction_JobDoesNotStart(t *testing.T) {
	server := redistest.Start(t, "--maxmemory", "100mb", "--maxmemory-policy", "volatile-lru")
	l, month, runs := newLocker(t, server.Client(t), lock.Options{}), lock.Month(time.Now()), 0
	run := func() error {
		_, err := l.OncePer(t.Context(), "invoices", month, func(context.Context, *lock.Lease, lock.Period) error { runs++; return nil })
		return err
	}
	if err := run(); err != nil || runs != 1 {
		t.Fatalf("with only the policy: %d runs, %v", runs, err)
	}

	server.EvictAll(t)
	_, onceErr := l.Once(t.Context(), "cleanup", time.Hour, func(context.Context, *lock.Lease) error { runs++; return nil })
	_, completedErr := l.Completed(t.Context(), "invoices", month)
	for _, err := range []error{completedErr, onceErr, run()} {
		if !errors.Is(err, lock.ErrUnavailable) || !strings.Contains(err.Error(), "noeviction") {
			t.Errorf("after an eviction: %v", err)
		}
	}
	if _, err := l.Completed(t.Context(), "invoices", month); !errors.Is(err, lock.ErrUnavailable) || runs != 1 {
		t.Errorf("after the attempts: %d runs, %v", runs, err)
	}
	mustRelease(t, mustAcquire(t, l, "a lock"))

	server.Config(t, "maxmemory-policy", "noeviction")
	if err := run(); err != nil || runs != 2 {
		t.Errorf("after the remedy: %d runs, %v", runs, err)
	}
}
