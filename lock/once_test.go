package lock_test

import (
	"context"
	"errors"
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

// TestOnce_RunsOncePerPeriod checks that three processes with different clocks run the work once in each
// period.
func TestOnce_RunsOncePerPeriod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := cachetest.NewRedis(t)
		const period, periods = 500 * time.Millisecond, 4
		var runs, skipped atomic.Int64
		var all sync.WaitGroup
		begin := time.Now()
		for i := range 3 {
			l := newLocker(t, server.Client(), lock.Options{})
			all.Go(func() {
				for tick := range periods {
					time.Sleep(time.Until(begin.Add(time.Duration(tick)*period + time.Duration(i)*15*time.Millisecond))) // clock skew
					ran, err := l.Once(t.Context(), "invoices", period, func(_ context.Context, lease *lock.Lease) error {
						runs.Add(1)
						return lease.Err()
					})
					if mustNil(t, err); !ran {
						skipped.Add(1)
					}
				}
			})
		}
		all.Wait()
		if runs.Load() != periods || skipped.Load() != 2*periods {
			t.Errorf("%d runs in %d periods, and %d calls were skipped", runs.Load(), periods, skipped.Load())
		}
	})
}

// TestOnce_IsTakenOverAfterFailure checks that another process takes over from a failed run and from a process
// that died.
func TestOnce_IsTakenOverAfterFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := cachetest.NewRedis(t)
		a, b := newLocker(t, server.Client(), lock.Options{TTL: 200 * time.Millisecond}), newLocker(t, server.Client(), lock.Options{TTL: 200 * time.Millisecond})
		work := func(err error) func(context.Context, *lock.Lease) error {
			return func(context.Context, *lock.Lease) error { return err }
		}
		once := func(l *lock.Locker, name string, work func(context.Context, *lock.Lease) error, ran bool, want error) {
			t.Helper()
			if got, err := l.Once(t.Context(), name, time.Hour, work); got != ran || !errors.Is(err, want) {
				t.Errorf("%s: %v, %v; want %v, %v", name, got, err, ran, want)
			}
		}
		failure := errors.New("no paper")
		once(a, "fails", work(failure), true, failure)
		once(b, "fails", work(nil), true, nil)
		once(a, "fails", work(nil), false, nil)

		began, die := make(chan struct{}), make(chan struct{})
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			_, err := a.Once(t.Context(), "dies", time.Hour, func(ctx context.Context, _ *lock.Lease) error {
				close(began)
				<-die
				return ctx.Err()
			})
			is(t, err, lock.ErrLost)
		}()
		<-began
		key, _, _ := a.OnceKeys("dies")
		server.Client().Del(t.Context(), key) // as if the holder had died and its lock expired
		once(b, "dies", work(nil), true, nil)
		close(die)
		<-ended
	})
}

func TestOnce_ReportsRedisOutage(t *testing.T) {
	server := redistest.Start(t)
	l := newLocker(t, server.Client(t), lock.Options{TTL: time.Minute, Budget: 100 * time.Millisecond})
	ran, err := l.Once(t.Context(), "job", time.Hour, func(context.Context, *lock.Lease) error { server.Pause(t); return nil })
	if is(t, err, lock.ErrUnknown); !ran {
		t.Error("it ran")
	}
	server.Resume(t)
	redistest.Eventually(t, "it is known to be done", func() bool { return l.Releasing() == 0 })
	ran, err = l.Once(t.Context(), "job", time.Hour, func(context.Context, *lock.Lease) error { return errors.New("twice") })
	if ran || err != nil {
		t.Errorf("%v, %v", ran, err)
	}
}

// The outage begins right after the lock is acquired.
func TestOnce_SurvivesBriefOutage(t *testing.T) {
	server := redistest.Start(t)
	proxy := redistest.NewProxy(t, server.Addr())
	rdb := redis.NewClient(&redis.Options{Addr: proxy.Addr()})
	t.Cleanup(func() { _ = rdb.Close() })
	l := newLocker(t, rdb, lock.Options{TTL: 5 * time.Second, Budget: 50 * time.Millisecond})
	other := newLocker(t, server.Client(t), lock.Options{})
	lease := mustAcquire(t, other, "job")
	done, over := make(chan error, 1), make(chan struct{})
	go func() {
		ran, err := l.Once(t.Context(), "job", time.Hour, func(context.Context, *lock.Lease) error { <-over; return nil })
		if !ran {
			err = errors.Join(err, errors.New("it did not run"))
		}
		done <- err
	}()
	redistest.Eventually(t, "it waits", func() bool { return l.Stats().Waiting == 1 })
	mustRelease(t, lease)
	key, _, _ := l.Keys("job")
	redistest.Eventually(t, "it has the lock", func() bool { return server.Admin().Exists(t.Context(), key).Val() == 1 || len(done) == 1 })
	proxy.Delay(redistest.ToClient, 200*time.Millisecond)
	time.Sleep(300 * time.Millisecond)
	proxy.Delay(redistest.ToClient, 0)
	close(over)
	if err := <-done; err != nil {
		t.Error(err)
	}
}

// TestOnce_RecordsRunAfterOutOfMemory checks that Once reports a run that a full Redis cannot record, and
// records it when memory is available.
func TestOnce_RecordsRunAfterOutOfMemory(t *testing.T) {
	server := redistest.Start(t)
	l, other := newLocker(t, server.Client(t), lock.Options{}), newLocker(t, server.Client(t), lock.Options{})
	memory := func(n string) { mustNil(t, server.Admin().ConfigSet(t.Context(), "maxmemory", n).Err()) }
	ran, err := l.Once(t.Context(), "job", time.Hour, func(context.Context, *lock.Lease) error { memory("1"); return nil })
	if is(t, err, lock.ErrUnavailable); !ran {
		t.Error("it did not run")
	}
	memory("0")
	ran, err = other.Once(t.Context(), "job", time.Hour, func(context.Context, *lock.Lease) error { return errors.New("twice") })
	if ran || err != nil {
		t.Errorf("%v, %v", ran, err)
	}
}

// TestOnce_RunBelongsToPeriodOfCall checks that a run counts for the period of its call, however long the work
// or the wait for the lock takes.
func TestOnce_RunBelongsToPeriodOfCall(t *testing.T) {
	const period = time.Second
	for name, first := range map[string]struct {
		takes time.Duration
		fails error
		runs  int64 // in the first period
	}{
		"work as long as the period": {period, nil, 1},
		"a failure, and its repeat":  {period / 2, errors.New("no paper"), 2},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server := cachetest.NewRedis(t)
				a, b := newLocker(t, server.Client(), lock.Options{}), newLocker(t, server.Client(), lock.Options{})
				var runs atomic.Int64
				work := func(context.Context, *lock.Lease) error {
					if runs.Add(1) == 1 {
						time.Sleep(first.takes)
						return first.fails
					}
					return nil
				}
				began := time.Now()
				var both sync.WaitGroup
				for _, l := range []*lock.Locker{a, b} {
					both.Go(func() { _, _ = l.Once(t.Context(), name, period, work) }) // one of them may fail
				}
				both.Wait()
				if n := runs.Load(); n != first.runs {
					t.Errorf("the work of one period ran %d times, want %d", n, first.runs)
				}
				time.Sleep(time.Until(began.Add(period)))
				if ran, err := b.Once(t.Context(), name, period, work); !ran || err != nil {
					t.Errorf("the next period was skipped: %v, %v", ran, err)
				}
			})
		})
	}
}

// TestOnce_LateRunDoesNotSkipNextPeriod checks that the next period still runs after a failed run is repeated
// late in its own period.
func TestOnce_LateRunDoesNotSkipNextPeriod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := cachetest.NewRedis(t)
		a, b := newLocker(t, server.Client(), lock.Options{}), newLocker(t, server.Client(), lock.Options{})
		const period = 3 * time.Second
		const next = period + time.Microsecond // the estimate of the server's clock is rounded up
		began := time.Now()
		for i, call := range []struct {
			at   time.Duration
			by   *lock.Locker
			work error
			runs bool
		}{
			{0, a, errors.New("no paper"), true}, {period / 2, b, nil, true}, {period * 7 / 10, a, nil, false}, {next, a, nil, true}, {period + 20*time.Millisecond, b, nil, false},
		} {
			time.Sleep(time.Until(began.Add(call.at)))
			ran, err := call.by.Once(t.Context(), "nightly", period, func(context.Context, *lock.Lease) error { return call.work })
			if ran != call.runs || !errors.Is(err, call.work) {
				t.Errorf("call %d: %v, %v", i, ran, err)
			}
		}
	})
}

func TestOnce_RunCanBeInspectedAndFreed(t *testing.T) {
	l := newLocker(t, redistest.Shared(t).Client(t), noticesLossSoon)
	ran, err := l.Once(t.Context(), "job", time.Hour, func(ctx context.Context, lease *lock.Lease) error {
		if s, err := l.Look(ctx, "job"); !s.Held || s.Fence != lease.Fence() || err != nil {
			t.Errorf("%+v, %v", s, err)
		}
		if held, err := l.Free(ctx, "job"); !held || err != nil {
			t.Errorf("%v, %v", held, err)
		}
		<-ctx.Done()
		return ctx.Err()
	})
	if is(t, err, lock.ErrLost); !ran {
		t.Error("it did not run")
	}
}
