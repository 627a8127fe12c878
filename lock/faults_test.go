package lock_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache/cachetest"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/lock"
)

// Tests of faults between a holder and Redis.

func through(p *redistest.Proxy) func(*redis.Options) {
	return func(o *redis.Options) { o.Addr = p.Addr() }
}

// TestAcquire_RetryAfterLostReplyKeepsLock checks that a retried acquire recognizes the lock that its first
// attempt took, with the same fence. A repeated SET NX would report the caller's own lock as held by another
// owner.
func TestAcquire_RetryAfterLostReplyKeepsLock(t *testing.T) {
	for name, keepOpen := range map[string]bool{"connection cut": false, "connection silent": true} {
		t.Run(name, func(t *testing.T) {
			server := redistest.Shared(t)
			proxy := redistest.NewProxy(t, server.Addr())
			l := newLocker(t, server.Client(t, through(proxy)), lock.Options{})
			mustRelease(t, mustAcquire(t, l, "warm")) // loads the scripts
			proxy.DropReply(1, "{job}", keepOpen)
			lease, err := l.TryAcquire(t.Context(), "job")
			if err != nil {
				t.Fatal(err)
			}
			if dropped := proxy.Stats().Dropped; dropped != 1 {
				t.Errorf("%d replies were lost, want 1", dropped)
			}
			_, fence, _ := l.Keys("job")
			if got := server.Admin().Get(t.Context(), fence).Val(); len(got) < 16 || got[:16] != fmt.Sprint(lease.Fence()) {
				t.Errorf("the lease has fence %d, but Redis has %q", lease.Fence(), got)
			}
			mustRelease(t, lease)
		})
	}
}

// TestAcquire_TimedOutAttemptIsReleased checks that a lock that Redis grants after the acquire timed out is
// promptly released in the background, instead of blocking others until its TTL.
func TestAcquire_TimedOutAttemptIsReleased(t *testing.T) {
	server := redistest.Start(t)
	a := newLocker(t, server.Client(t), lock.Options{TTL: 30 * time.Second})
	b := newLocker(t, server.Client(t), lock.Options{TTL: 30 * time.Second})
	mustRelease(t, mustAcquire(t, a, "warm"))
	for name, acquire := range map[string]func() error{
		"timed out": func() error {
			_, err := a.TryAcquire(t.Context(), "job")
			return err
		},
		"cancelled": func() error {
			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
			defer cancel()
			_, err := a.Acquire(ctx, "job")
			is(t, err, context.DeadlineExceeded)
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			server.Pause(t)
			is(t, acquire(), lock.ErrUnknown)
			server.Resume(t)
			lease, err := b.Acquire(withTimeout(t, 2*time.Second), "job")
			if err != nil {
				t.Fatal(err)
			}
			mustRelease(t, lease)
			redistest.Eventually(t, "no release is pending", func() bool { return a.Releasing() == 0 })
		})
	}
}

// No command was sent, so the lock cannot have been taken.
func TestAcquire_RefusedConnectionHasKnownOutcome(t *testing.T) {
	server := redistest.Start(t)
	server.Kill(t) // first, because a new locker connects in the background and could send the command on that connection
	l := newLocker(t, server.Client(t), lock.Options{Budget: 3 * time.Second})
	_, err := l.TryAcquire(t.Context(), "job")
	is(t, err, lock.ErrUnavailable)
	if errors.Is(err, lock.ErrUnknown) || l.Releasing() != 0 {
		t.Errorf("%v; %d releases", err, l.Releasing())
	}
	began := time.Now()
	go func() { time.Sleep(100 * time.Millisecond); server.StartAgain(t) }()
	mustRelease(t, mustAcquire(t, l, "job")) // a waiter also waits for Redis to recover
	t.Logf("taken after %v", time.Since(began))
}

// TestRelease_WorksWithCanceledContext checks that Release does not depend on the request's context, so a
// deferred release works after the request has ended. The end of the request does not end the lease either.
func TestRelease_WorksWithCanceledContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		type trace struct{} // a context key
		l := newLocker(t, cachetest.NewRedis(t).Client(), lock.Options{TTL: 300 * time.Millisecond})
		ctx, cancel := context.WithCancel(context.WithValue(t.Context(), trace{}, 7))
		lease, err := l.Acquire(ctx, "job")
		if err != nil {
			t.Fatal(err)
		}
		cancel()
		if lease.Context().Value(trace{}) != 7 {
			t.Error("the lease's context lacks the caller's values")
		}
		time.Sleep(600 * time.Millisecond) // two TTLs
		if err := lease.Err(); err != nil {
			t.Errorf("the lease ended with the request: %v", err)
		}
		if err := lease.Release(ctx); err != nil {
			t.Error(err)
		}
		next, err := l.TryAcquire(t.Context(), "job")
		if err != nil {
			t.Fatal(err)
		}
		mustRelease(t, next)
	})
}

// TestRelease_AfterExpirySparesNextOwner checks that releasing an expired lease does nothing and reports the
// loss. Each acquire has its own lease, so an old handle cannot delete the next owner's lock.
func TestRelease_AfterExpirySparesNextOwner(t *testing.T) {
	server := redistest.Shared(t)
	a := newLocker(t, server.Client(t), lock.Options{TTL: 100 * time.Millisecond, RenewEvery: lock.Off})
	b := newLocker(t, server.Client(t), lock.Options{})
	for name, meanwhile := range map[string]func() *lock.Lease{
		"expired": func() *lock.Lease { return nil },
		"taken":   func() *lock.Lease { return mustAcquire(t, b, "job") },
	} {
		t.Run(name, func(t *testing.T) {
			old := mustAcquire(t, a, "job")
			awaitEnd(t, old)
			lostBy(t, old.Err(), lock.ReasonExpired)
			now := meanwhile()
			for range 2 {
				lostBy(t, old.Release(t.Context()), lock.ReasonExpired)
			}
			if now != nil {
				if _, err := a.TryAcquire(t.Context(), "job"); !errors.Is(err, lock.ErrBusy) || now.Err() != nil {
					t.Errorf("the new owner's lock: %v, %v", err, now.Err())
				}
				mustRelease(t, now)
			}
		})
	}
	t.Run("deleted", func(t *testing.T) {
		old := mustAcquire(t, b, "job")
		key, _, _ := b.Keys("job")
		if n := server.Admin().Del(t.Context(), key).Val(); n != 1 {
			t.Fatalf("%d keys deleted", n)
		}
		lostBy(t, old.Release(t.Context()), lock.ReasonMissing)
	})
}

// TestRenewal_CannotUndoRelease checks that a renewal in flight during a release neither restores the lock nor
// modifies the next owner's.
func TestRenewal_CannotUndoRelease(t *testing.T) {
	redistest.Slow(t)
	server := redistest.Shared(t)
	proxy := redistest.NewProxy(t, server.Addr())
	options := lock.Options{TTL: 30 * time.Second, RenewEvery: 50 * time.Millisecond}
	a := newLocker(t, server.Client(t, through(proxy), func(o *redis.Options) { o.PoolSize = 50 }), options)
	b := newLocker(t, server.Client(t), lock.Options{TTL: time.Minute, RenewEvery: lock.Off})
	proxy.Delay(redistest.ToServer, 10*time.Millisecond)
	var all sync.WaitGroup
	for worker := range 20 {
		all.Go(func() {
			for round := range 20 {
				name := fmt.Sprint("job", worker, "-", round)
				key, _, _ := a.Keys(name)
				lease, err := a.Acquire(t.Context(), name)
				if err != nil {
					t.Error(err)
					return
				}
				time.Sleep(rand.N(120 * time.Millisecond))
				if err := lease.Release(t.Context()); err != nil {
					t.Error(err)
				}
				if round%2 == 1 {
					next, err := b.TryAcquire(t.Context(), name)
					if err != nil {
						t.Error(err)
						return
					}
					time.Sleep(60 * time.Millisecond)
					if left := server.Admin().PTTL(t.Context(), key).Val(); left < 50*time.Second || next.Err() != nil {
						t.Errorf("the next owner's lock has %v left, and is %v", left, next.Err())
					}
					_ = next.Release(t.Context())
				}
				for end := time.Now().Add(70 * time.Millisecond); time.Now().Before(end); time.Sleep(5 * time.Millisecond) {
					if server.Admin().Exists(t.Context(), key).Val() != 0 {
						t.Errorf("the key of %s is there after its release", name)
						return
					}
				}
			}
		})
	}
	all.Wait()
	if s := a.Stats(); s.Lost[lock.ReasonExpired]+s.Lost[lock.ReasonMissing]+s.Lost[lock.ReasonTaken] > 0 || s.Held > 0 {
		t.Errorf("%+v", s)
	}
}

// TestAcquire_AbandonedCallLeavesNoLock checks that a caller that gets an error holds no lock. An abandoned
// acquire must not leave a lock that is renewed forever.
func TestAcquire_AbandonedCallLeavesNoLock(t *testing.T) {
	server := redistest.Shared(t)
	l := newLocker(t, server.Client(t, func(o *redis.Options) { o.PoolSize = 50 }), lock.Options{TTL: 30 * time.Second})
	var all sync.WaitGroup
	failed := make(chan string, 1000)
	for worker := range 10 {
		all.Go(func() {
			for round := range 100 {
				name := fmt.Sprint("job", worker, "-", round)
				ctx, cancel := context.WithTimeout(t.Context(), rand.N(5*time.Millisecond))
				lease, err := l.Acquire(ctx, name)
				cancel()
				if err != nil {
					failed <- name
				} else if err := lease.Release(ctx); err != nil {
					t.Error(err)
				}
			}
		})
	}
	all.Wait()
	close(failed)
	t.Logf("%d of 1000 gave up", len(failed))
	if len(failed) == 0 || len(failed) == 1000 {
		t.Error("no call gave up, so nothing was tested")
	}
	for name := range failed {
		key, _, _ := l.Keys(name)
		if !redistest.Within(time.Second, func() bool { return server.Admin().Exists(t.Context(), key).Val() == 0 }) {
			t.Errorf("%s is orphaned", name)
		}
	}
}

// The monotonic clock stops while a machine is suspended, but the lock expires in Redis.
func TestLease_EndsWhileTheMachineIsSuspended(t *testing.T) {
	server := redistest.Shared(t)
	lease := mustAcquire(t, newLocker(t, server.Client(t), lock.Options{Namespace: server.Prefix(t), TTL: time.Hour}), "job")
	lease.Suspend(time.Minute)
	if err := lease.Err(); err != nil {
		t.Fatal(err)
	}
	lease.Suspend(time.Hour)
	lostBy(t, lease.Err(), lock.ReasonExpired)
	lostBy(t, lease.Release(t.Context()), lock.ReasonExpired)
}

// TestLease_EndsBeforeNextOwnerAcquires checks that the context of a holder that is cut off from Redis, even
// silently, ends before another process can acquire the lock. TestLease_EndsExactlyAtItsExpiry checks when.
func TestLease_EndsBeforeNextOwnerAcquires(t *testing.T) {
	redistest.Slow(t)
	const ttl = 600 * time.Millisecond
	server := redistest.Start(t)
	for name, fault := range map[string]struct {
		begin  func(*testing.T, *redistest.Proxy, *lock.Locker)
		reason lock.Reason
	}{
		"black hole":      {func(_ *testing.T, p *redistest.Proxy, _ *lock.Locker) { p.BlackHole() }, lock.ReasonExpired},
		"replies frozen":  {func(_ *testing.T, p *redistest.Proxy, _ *lock.Locker) { p.Freeze(redistest.ToClient) }, lock.ReasonExpired},
		"requests frozen": {func(_ *testing.T, p *redistest.Proxy, _ *lock.Locker) { p.Freeze(redistest.ToServer) }, lock.ReasonExpired},
		"refused":         {func(_ *testing.T, p *redistest.Proxy, _ *lock.Locker) { p.Refuse(true); p.Cut() }, lock.ReasonExpired},
		"deleted by hand": {deleteKey(server), lock.ReasonMissing},
	} {
		t.Run(name, func(t *testing.T) {
			proxy := redistest.NewProxy(t, server.Addr())
			a := newLocker(t, server.Client(t, through(proxy)), lock.Options{Namespace: "s3", TTL: ttl, Budget: 100 * time.Millisecond})
			b := newLocker(t, server.Client(t), lock.Options{Namespace: "s3", TTL: ttl})
			lease := mustAcquire(t, a, "job")
			fault.begin(t, proxy, a)
			taken := make(chan time.Time, 1)
			go func() {
				next, err := b.Acquire(t.Context(), "job")
				taken <- time.Now()
				if err != nil || next.Fence() <= lease.Fence() {
					t.Errorf("%v; the fence of the next owner is not above %d", err, lease.Fence())
				}
				_ = next.Release(t.Context())
			}()
			select {
			case <-lease.Context().Done():
			case <-time.After(10 * time.Second):
				t.Fatal("the holder was not notified")
			}
			lostBy(t, context.Cause(lease.Context()), fault.reason)
			if name != "deleted by hand" {
				if at := <-taken; at.Before(lease.ValidUntil()) {
					t.Errorf("the next owner had the lock %v before the first one's ended", lease.ValidUntil().Sub(at))
				}
			}
			proxy.Thaw()
			proxy.Heal()
			proxy.Refuse(false)
			lostBy(t, lease.Release(t.Context()), fault.reason)
		})
	}
}
