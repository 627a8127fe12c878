package lock_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/lock"
)

// Replies take longer than a call waits before it is sent on another connection.
func TestRenewal_DetectsLossOnSlowRedis(t *testing.T) {
	server := redistest.Shared(t)
	proxy := redistest.NewProxy(t, server.Addr())
	a := newLocker(t, server.Client(t, through(proxy)), lock.Options{RenewEvery: lock.Off})
	b := newLocker(t, server.Client(t), lock.Options{})
	proxy.Delay(redistest.ToServer, 15*time.Millisecond)
	lease := mustAcquire(t, a, "job")
	mustRelease(t, lease)
	lease = mustAcquire(t, a, "job")
	deleteKey(server)(t, nil, a)
	other := mustAcquire(t, b, "job")
	lostBy(t, lease.Release(t.Context()), lock.ReasonTaken)
	mustRelease(t, other)
}

// TestClose_DuringAcquireLeavesNoLock checks that an acquire that races with Close leaves no lock and reports
// that the locker is closed.
func TestClose_DuringAcquireLeavesNoLock(t *testing.T) {
	server := redistest.Shared(t)
	proxy := redistest.NewProxy(t, server.Addr())
	for range 5 {
		proxy.Delay(redistest.ToClient, 0)
		l := newLocker(t, server.Client(t, through(proxy)), lock.Options{TTL: time.Minute, Budget: 10 * time.Second})
		mustRelease(t, mustAcquire(t, l, "warm-up"))
		proxy.Delay(redistest.ToClient, 100*time.Millisecond)
		errs := make(chan error, 1)
		go func() {
			_, err := l.TryAcquire(t.Context(), "job")
			errs <- err
		}()
		key, _, _ := l.Keys("job")
		redistest.Eventually(t, "Redis has taken the lock", func() bool { return server.Admin().Exists(t.Context(), key).Val() == 1 })
		mustNil(t, l.Close())
		is(t, <-errs, lock.ErrClosed)
		if server.Admin().Exists(t.Context(), key).Val() != 0 {
			t.Fatal("the lock is orphaned")
		}
	}
}

// TestClose_IsReportedByLaterRelease checks that a holder that ignores Close learns of it from Release,
// because another owner may have held the lock since.
func TestClose_IsReportedByLaterRelease(t *testing.T) {
	server := redistest.Shared(t)
	l, other := newLocker(t, server.Client(t), lock.Options{}), newLocker(t, server.Client(t), lock.Options{})
	is(t, l.Do(t.Context(), "job", func(context.Context, *lock.Lease) error {
		mustNil(t, l.Close())
		mustRelease(t, mustAcquire(t, other, "job"))
		return nil
	}), lock.ErrClosed)
}

// A call must see writes made after the previous flight ended.
func TestFlight_LaterCallRunsAgain(t *testing.T) {
	server := redistest.Shared(t)
	flights := []*lock.Flight[int]{}
	for range 2 {
		f, err := lock.NewFlight[int](newLocker(t, server.Client(t), lock.Options{}))
		if err != nil {
			t.Fatal(err)
		}
		flights = append(flights, f)
	}
	for written := range 100 {
		got, err := flights[written/2%2].Do(t.Context(), "report", func(context.Context) (int, error) { return written, nil })
		if got != written || err != nil {
			t.Fatalf("got %d, %v, after %d was written", got, err, written)
		}
	}
}

// panicky is a result whose encoding panics.
type panicky struct{ N int }

func (panicky) MarshalJSON() ([]byte, error) { panic("a bug in user code") }

func TestFlight_SurvivesCodecPanicAndLostLock(t *testing.T) {
	server := redistest.Start(t)
	source := func(context.Context, string) (uint64, error) { panic("never called for a flight") }
	f, err := lock.NewFlight[panicky](newLocker(t, server.Client(t), lock.Options{FenceSource: source}))
	mustNil(t, err)
	_, err = f.Do(t.Context(), "report", func(context.Context) (panicky, error) { return panicky{7}, nil })
	var panicked *lock.PanicError
	if !errors.As(err, &panicked) || strings.Contains(err.Error(), "a bug") { // the text could quote the result
		t.Errorf("got %v, want the panic of the codec without its text", err)
	}
	// The result is returned even if the lock expires while the function runs.
	short := newFlight(t, newLocker(t, server.Client(t), lock.Options{TTL: 100 * time.Millisecond, RenewEvery: lock.Off}))
	v, err := short.Do(t.Context(), "report", func(ctx context.Context) (report, error) {
		time.Sleep(300 * time.Millisecond)
		return report{7}, ctx.Err()
	})
	if v.Rows != 7 || err != nil {
		t.Errorf("%+v, %v", v, err)
	}
}

func TestFence_SourceFailureFailsAcquire(t *testing.T) {
	server := redistest.Shared(t)
	mood := "panic"
	failure := errors.New("no such sequence")
	l := newLocker(t, server.Client(t), lock.Options{TTL: 300 * time.Millisecond, RenewEvery: lock.Off, FenceSource: func(ctx context.Context, _ string) (uint64, error) {
		switch mood {
		case "panic":
			panic(mood)
		case "hangs":
			<-ctx.Done()
			return 0, ctx.Err()
		}
		return 0, failure
	}})
	free := newLocker(t, server.Client(t), lock.Options{})
	check := func(acquire func() error) {
		t.Helper()
		began := time.Now()
		if err := acquire(); err == nil {
			t.Errorf("%s: a lock without a fence", mood)
		}
		if took := time.Since(began); took > 2*time.Second {
			t.Errorf("%s: it took %v", mood, took)
		}
		mustRelease(t, mustAcquire(t, free, "job"))
	}
	check(func() (err error) {
		defer func() { err, _ = recover().(error); err = cmp.Or(err, failure) }()
		_, err = l.TryAcquire(t.Context(), "job")
		return err
	})
	for _, mood = range []string{"hangs", "fails"} {
		check(func() error { _, err := l.Acquire(t.Context(), "job"); return err })
	}
}

// TestWait_QueuedWaiterReportsOutage checks that a queued waiter reports that Redis is unavailable rather than
// that the lock is held.
func TestWait_QueuedWaiterReportsOutage(t *testing.T) {
	redistest.Slow(t)
	server := redistest.Start(t)
	l := newLocker(t, server.Client(t), lock.Options{Budget: 50 * time.Millisecond})
	mustRelease(t, mustAcquire(t, l, "warm"))
	server.Pause(t)
	first := make(chan error, 1)
	go func() {
		_, err := l.Acquire(withTimeout(t, time.Second), "job")
		first <- err
	}()
	redistest.Eventually(t, "the first one waits", func() bool { return l.Stats().Waiting == 1 })
	_, err := l.Acquire(withTimeout(t, 300*time.Millisecond), "job")
	if is(t, err, lock.ErrUnknown); errors.Is(err, lock.ErrBusy) {
		t.Errorf("the lock is not held, but got: %v", err)
	}
	is(t, <-first, lock.ErrUnknown)
}

// The command arrives long after its caller gave up, and after another owner has held the lock.
func TestAcquire_LateCommandTakesNoLock(t *testing.T) {
	server := redistest.Shared(t)
	proxy := redistest.NewProxy(t, server.Addr())
	a := newLocker(t, server.Client(t, through(proxy)), lock.Options{TTL: 5 * time.Second, Budget: 100 * time.Millisecond})
	b := newLocker(t, server.Client(t), lock.Options{})
	mustRelease(t, mustAcquire(t, a, "warm"))
	lease := mustAcquire(t, b, "job")
	proxy.DelayMatching("\r\n5000\r\n", 800*time.Millisecond) // only the acquire contains this TTL
	_, err := a.TryAcquire(t.Context(), "job")
	is(t, err, lock.ErrUnknown)
	redistest.Eventually(t, "the background release overtakes the acquire", func() bool { return a.Releasing() == 0 })
	mustRelease(t, lease)
	key, _, _ := a.Keys("job")
	if redistest.Within(1500*time.Millisecond, func() bool { return server.Admin().Exists(t.Context(), key).Val() == 1 }) {
		t.Error("the lock is orphaned")
	}
}

// TestWait_AcquiresAfterOutage checks that a waiter recognizes as its own a lock taken by one of its
// unanswered attempts.
func TestWait_AcquiresAfterOutage(t *testing.T) {
	redistest.Slow(t)
	server := redistest.Start(t)
	l := newLocker(t, server.Client(t), lock.Options{TTL: time.Minute, Budget: 100 * time.Millisecond})
	server.Pause(t)
	var all sync.WaitGroup
	for i := range 100 {
		all.Go(func() {
			lease, err := l.Acquire(t.Context(), fmt.Sprint(i))
			if err != nil {
				t.Error(err)
				return
			}
			mustNil(t, lease.Release(t.Context()))
		})
	}
	time.Sleep(2 * time.Second) // several attempts by each waiter
	server.Resume(t)
	began := time.Now()
	all.Wait()
	if took := time.Since(began); took > 10*time.Second {
		t.Errorf("it took %v", took)
	}
}
