package lock_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/lock"
)

func deleteKey(server *redistest.Server) func(*testing.T, *redistest.Proxy, *lock.Locker) {
	return func(t *testing.T, _ *redistest.Proxy, l *lock.Locker) {
		key, _, _ := l.Keys("job")
		if n := server.Admin().Del(t.Context(), key).Val(); n != 1 {
			t.Errorf("%d keys deleted", n)
		}
	}
}

// TestRenewal_NeverRecreatesLock checks that a renewal does not recreate an expired lock even though its name
// is free, and that the holder learns of the loss.
func TestRenewal_NeverRecreatesLock(t *testing.T) {
	server := redistest.Shared(t)
	l := newLocker(t, server.Client(t), noticesLossSoon)
	key, _, _ := l.Keys("job")
	for name, meanwhile := range map[string]func(){
		"not reacquired": func() {},
		"held by another owner in between": func() {
			other := newLocker(t, server.Client(t), lock.Options{Namespace: "TestRenewal_NeverRecreatesLock"})
			mustRelease(t, mustAcquire(t, other, "job"))
		},
	} {
		t.Run(name, func(t *testing.T) {
			lease := mustAcquire(t, l, "job")
			server.Admin().Del(t.Context(), key)
			meanwhile()
			awaitEnd(t, lease)
			lostBy(t, lease.Err(), lock.ReasonMissing)
			if server.Admin().Exists(t.Context(), key).Val() != 0 {
				t.Error("the lock was created again")
			}
		})
	}
}

// TestRenewal_WorksWhenOutOfMemory checks that renewals and releases succeed on a full Redis.
func TestRenewal_WorksWhenOutOfMemory(t *testing.T) {
	server := redistest.Start(t)
	l := newLocker(t, server.Client(t), noticesLossSoon)
	lease := mustAcquire(t, l, "job")
	server.Config(t, "maxmemory", "1")
	earliest := time.Now().Add(noticesLossSoon.TTL)
	redistest.Eventually(t, "a later renewal is confirmed", func() bool { return lease.ValidUntil().After(earliest) })
	_, err := l.TryAcquire(t.Context(), "other")
	is(t, err, lock.ErrUnavailable)
	mustRelease(t, lease)
}

func TestAcquire_PermanentErrorFailsImmediately(t *testing.T) {
	server := redistest.Start(t)
	l := newLocker(t, server.Client(t), lock.Options{})
	key, _, _ := l.Keys("strange")
	server.Admin().Set(t.Context(), key, "something else", 0)
	key, _, _ = l.Keys("a set")
	server.Admin().SAdd(t.Context(), key, "x")
	for _, name := range []string{"strange", "a set"} {
		_, err := l.Acquire(withTimeout(t, 5*time.Second), name)
		if is(t, err, lock.ErrUnavailable); errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("%v: a permanent error was retried", err)
		}
	}
	server.Admin().Do(t.Context(), "acl", "setuser", "app", "on", ">secret", "~*", "resetchannels", "+@all", "-evalsha")
	poor := newLocker(t, server.Client(t, func(o *redis.Options) { o.Username, o.Password = "app", "secret" }), lock.Options{})
	_, err := poor.Acquire(withTimeout(t, 5*time.Second), "job")
	if is(t, err, lock.ErrUnavailable); errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("%v: a permanent error was retried", err)
	}
}
