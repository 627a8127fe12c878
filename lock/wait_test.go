package lock_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache/cachetest"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/lock"
)

// TestWait_PollsAfterMissedMessage checks that a waiter that misses the release message, for any reason, polls
// within about a second instead of blocking on a free lock.
func TestWait_PollsAfterMissedMessage(t *testing.T) {
	const poll = 1050 * time.Millisecond // the longest interval between attempts, including jitter
	type world struct {
		server *cachetest.Redis
		silent *atomic.Bool // whether the waiter's subscription drops its input
		lease  *lock.Lease
		key    string
	}
	for name, c := range map[string]struct {
		free   func(*testing.T, world)
		within time.Duration
	}{
		"released": {func(t *testing.T, w world) { mustRelease(t, w.lease) }, 0},
		"subscription killed": {func(t *testing.T, w world) {
			w.server.Mute()
			mustRelease(t, w.lease)
			w.server.Unmute()
		}, poll},
		"subscription rejected": {func(t *testing.T, w world) {
			w.server.Mute()
			mustRelease(t, w.lease)
		}, poll},
		"subscription silent": {func(t *testing.T, w world) {
			w.silent.Store(true)
			mustRelease(t, w.lease)
		}, poll},
		"deleted": {func(t *testing.T, w world) {
			mustNil(t, w.server.Client().Del(t.Context(), w.key).Err())
		}, poll},
		"expired": {func(t *testing.T, w world) {
			const left = 300 * time.Millisecond // ends before the first renewal
			mustNil(t, w.server.Client().PExpire(t.Context(), w.key, left).Err())
			time.Sleep(left)
		}, poll},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := world{server: cachetest.NewRedis(t), silent: new(atomic.Bool)}
				options := lock.Options{TTL: 1500 * time.Millisecond}
				holder, waiter := newLocker(t, w.server.Client(), options), newLocker(t, silenceable(t, w.server, w.silent), options)
				w.lease = mustAcquire(t, holder, "job")
				w.key, _, _ = holder.Keys("job")
				taken := make(chan time.Time, 1)
				go func() {
					next, err := waiter.Acquire(withTimeout(t, 10*time.Second), "job")
					at := time.Now()
					if mustNil(t, err); err == nil {
						mustNil(t, next.Release(t.Context()))
					}
					taken <- at
				}()
				synctest.Wait()
				if n := waiter.Stats().Waiting; n != 1 {
					t.Errorf("%d callers are waiting, want 1", n)
				}
				time.Sleep(10 * time.Millisecond) // Redis rejects an attempt made at the same instant as a busy reply
				c.free(t, w)
				freed := time.Now()
				if took := (<-taken).Sub(freed); took > c.within {
					t.Errorf("the lock was free for %v, want at most %v", took, c.within)
				}
				_ = w.lease.Release(t.Context())
			})
		})
	}
}

// silenceable returns a client whose subscriptions stay open but receive nothing while silent is set.
func silenceable(t *testing.T, server *cachetest.Redis, silent *atomic.Bool) *redis.Client {
	base := server.Client().Options()
	rdb := redis.NewClient(&redis.Options{Addr: base.Addr, Dialer: func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := base.Dialer(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return &silenceableConn{Conn: conn, silent: silent}, nil
	}})
	t.Cleanup(func() { _ = rdb.Close() })
	return rdb
}

type silenceableConn struct {
	net.Conn
	silent     *atomic.Bool
	subscribed atomic.Bool
}

func (c *silenceableConn) Write(b []byte) (int, error) {
	if bytes.Contains(b, []byte("\r\nsubscribe\r\n")) {
		c.subscribed.Store(true)
	}
	return c.Conn.Write(b)
}

func (c *silenceableConn) Read(b []byte) (int, error) {
	for {
		n, err := c.Conn.Read(b)
		if err != nil || !c.subscribed.Load() || !c.silent.Load() {
			return n, err
		}
	}
}

// TestWait_SendsFewCommands checks that waiters do not overload Redis: one goroutine per process polls for a
// name, about once a second.
func TestWait_SendsFewCommands(t *testing.T) {
	redistest.Slow(t)
	server := redistest.Start(t)
	holder := newLocker(t, server.Client(t), lock.Options{Namespace: "c86", TTL: time.Minute})
	lease := mustAcquire(t, holder, "job")
	var all sync.WaitGroup
	var order atomic.Int64
	const processes, each = 4, 50
	for range processes {
		l := newLocker(t, server.Client(t), lock.Options{Namespace: "c86", TTL: time.Minute})
		for i := range each {
			all.Go(func() {
				next, err := l.Acquire(t.Context(), "job")
				if err != nil {
					t.Error(err)
					return
				}
				order.Add(1)
				mustNil(t, next.Release(t.Context()))
			})
			redistest.Eventually(t, "it waits", func() bool { return l.Stats().Waiting == i+1 })
		}
	}
	const d = 3 * time.Second
	quiet := server.Commands(t, func() { time.Sleep(d) })
	if n := quiet["evalsha"] + quiet["eval"]; n > 2*processes*int(d/time.Second) {
		t.Errorf("%d processes with %d waiters each sent %v in %v", processes, each, quiet, d)
	}
	busy := server.Commands(t, func() {
		mustRelease(t, lease)
		all.Wait()
	})
	if n := busy["evalsha"] + busy["eval"]; n > (2+processes)*processes*each {
		t.Errorf("%d holds cost %d calls", processes*each, n)
	} else {
		t.Logf("quiet %v, %d holds cost %d calls", quiet, processes*each, n)
	}
}

func mustNil(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Error(err)
	}
}

func TestWait_IsFIFOWithinProcess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLocker(t, cachetest.NewRedis(t).Client(), lock.Options{})
		lease := mustAcquire(t, l, "job")
		got := make(chan int, 20)
		var waiters sync.WaitGroup
		for i := range cap(got) {
			waiters.Go(func() {
				next, err := l.Acquire(t.Context(), "job")
				mustNil(t, err)
				got <- i
				mustNil(t, next.Release(t.Context()))
			})
			synctest.Wait() // Stats.Waiting counts a call just before it joins the queue
			if n := l.Stats().Waiting; n != i+1 {
				t.Errorf("%d calls are waiting, want %d", n, i+1)
			}
		}
		mustRelease(t, lease)
		waiters.Wait()
		for want := range cap(got) {
			if i := <-got; i != want {
				t.Errorf("goroutine %d had its turn before %d", i, want)
			}
		}
	})
}

// TestWait_StarvesNoProcess checks that each of eight contending processes gets a share of the lock.
func TestWait_StarvesNoProcess(t *testing.T) {
	redistest.Slow(t)
	server := redistest.Shared(t)
	const processes, d = 8, 3 * time.Second
	var holds [processes]int
	var longest [processes]time.Duration
	var all sync.WaitGroup
	var inside atomic.Int64
	for i := range processes {
		l := newLocker(t, server.Client(t), lock.Options{})
		all.Go(func() {
			for end := time.Now().Add(d); time.Now().Before(end); holds[i]++ {
				began := time.Now()
				lease, err := l.Acquire(t.Context(), "job")
				if err != nil {
					t.Error(err)
					return
				}
				longest[i] = max(longest[i], time.Since(began))
				if inside.Add(1) != 1 {
					t.Error("two hold the lock")
				}
				time.Sleep(2 * time.Millisecond)
				inside.Add(-1)
				mustNil(t, lease.Release(t.Context()))
			}
		})
	}
	all.Wait()
	t.Logf("holds %v, longest waits %v", holds, longest)
	for i := range processes {
		if holds[i] == 0 || longest[i] > d*2/3 {
			t.Errorf("process %d had the lock %d times, and waited for up to %v", i, holds[i], longest[i])
		}
	}
}

// TestDo_RunsOnlyWithLock checks that Do does not run its function when the wait ends without the lock, and
// that it reports a lock lost during the run.
func TestDo_RunsOnlyWithLock(t *testing.T) {
	server := redistest.Shared(t)
	a, b := newLocker(t, server.Client(t), lock.Options{}), newLocker(t, server.Client(t), noticesLossSoon)
	lease := mustAcquire(t, a, "job")
	err := b.Do(withTimeout(t, 200*time.Millisecond), "job", func(context.Context, *lock.Lease) error {
		t.Error("it ran without the lock")
		return nil
	})
	is(t, err, lock.ErrBusy)
	is(t, err, context.DeadlineExceeded)
	mustRelease(t, lease)

	failure := errors.New("failed")
	is(t, b.Do(t.Context(), "job", func(ctx context.Context, lease *lock.Lease) error {
		if fence, ok := lock.FenceFromContext(ctx); !ok || fence != lease.Fence() {
			t.Errorf("the context has the fence %d, %v", fence, ok)
		}
		return failure
	}), failure)

	func() {
		defer func() {
			if recover() != "oops" {
				t.Error("the panic was not propagated")
			}
		}()
		_ = b.Do(t.Context(), "job", func(context.Context, *lock.Lease) error { panic("oops") })
	}()
	again, err := a.TryAcquire(t.Context(), "job")
	if err != nil {
		t.Fatalf("after an error and a panic: %v", err)
	}
	mustRelease(t, again)

	for _, returned := range []error{nil, failure} {
		err = b.Do(t.Context(), "job", func(ctx context.Context, _ *lock.Lease) error {
			deleteKey(server)(t, nil, b)
			<-ctx.Done()
			lostBy(t, context.Cause(ctx), lock.ReasonMissing)
			return returned
		})
		lostBy(t, err, lock.ReasonMissing)
		if returned != nil {
			is(t, err, returned)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	mustNil(t, b.Do(ctx, "job", func(ctx context.Context, _ *lock.Lease) error {
		cancel()
		<-ctx.Done()
		return nil
	}))
	if err := b.Do(t.Context(), "job", nil); err == nil {
		t.Error("a nil function was accepted")
	}
}

// TestClose_ReleasesHeldLocks checks that locks do not outlive an orderly shutdown, so the next process need
// not wait for their TTL.
func TestClose_ReleasesHeldLocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := cachetest.NewRedis(t)
		rdb := server.Client()
		const namespace = "close"
		old, err := lock.New(rdb, lock.Options{Namespace: namespace, TTL: time.Minute})
		if err != nil {
			t.Fatal(err)
		}
		next := newLocker(t, server.Client(), lock.Options{Namespace: namespace, TTL: time.Minute})
		const n = 20
		var polite atomic.Int64
		for i := range n {
			lease := mustAcquire(t, old, fmt.Sprint(i))
			if i%2 == 0 { // half of the holders stop working, and the others ignore their context
				go func() {
					<-lease.Context().Done()
					is(t, lease.Err(), lock.ErrClosed)
					polite.Add(1)
					_ = lease.Release(t.Context())
				}()
			}
		}
		waits := make(chan error, 1)
		go func() {
			_, err := old.Acquire(t.Context(), "0")
			waits <- err
		}()
		redistest.Eventually(t, "a caller waits", func() bool { return old.Stats().Waiting == 1 })
		began := time.Now()
		for range 2 {
			if err := old.Close(); err != nil {
				t.Error(err)
			}
		}
		is(t, <-waits, lock.ErrClosed)
		for i := range n {
			lease, err := next.TryAcquire(t.Context(), fmt.Sprint(i))
			if err != nil {
				t.Fatal(err)
			}
			mustRelease(t, lease)
		}
		if took := time.Since(began); took > time.Second || polite.Load() != n/2 {
			t.Errorf("%d locks were free after %v; %d holders were notified in time", n, took, polite.Load())
		}
		for _, acquire := range []func(context.Context, string) (*lock.Lease, error){old.Acquire, old.TryAcquire} {
			_, err = acquire(t.Context(), "0")
			is(t, err, lock.ErrClosed)
		}
	})
}
