package lock_test

import (
	"context"
	"errors"
	"log/slog"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/lock"
)

type report struct{ Rows int }

func newFlight(t testing.TB, l *lock.Locker) *lock.Flight[report] {
	t.Helper()
	f, err := lock.NewFlight[report](l)
	if err != nil {
		t.Fatal(err)
	}
	return f
}

// TestFlight_RunsOnceAcrossProcesses checks that one of many concurrent processes runs the function and the
// others receive its result one hop later, instead of taking turns to run it.
func TestFlight_RunsOnceAcrossProcesses(t *testing.T) {
	server := redistest.Shared(t)
	const processes, each, load = 64, 3, 100 * time.Millisecond
	var runs atomic.Int64
	var flights []*lock.Flight[report]
	var lockers []*lock.Locker
	for range processes {
		l := newLocker(t, server.Client(t), lock.Options{Budget: 5 * time.Second})
		flights, lockers = append(flights, newFlight(t, l)), append(lockers, l)
	}
	before := make([]uint64, processes)
	others := func() (n int) { // others counts the processes that found the lock busy in this round
		for i, l := range lockers {
			if l.Stats().Busy > before[i] {
				n++
			}
		}
		return n
	}
	for _, name := range []string{"warm", "report"} {
		runs.Store(0)
		for i, l := range lockers {
			before[i] = l.Stats().Busy
		}
		waits := make(chan time.Duration, processes*each)
		var all sync.WaitGroup
		began := time.Now()
		for _, f := range flights {
			for range each {
				all.Go(func() {
					v, err := f.Do(t.Context(), name, func(context.Context) (report, error) {
						runs.Add(1)
						redistest.Eventually(t, "all others wait", func() bool { return others() >= processes-1 }) // a later caller would run the function again
						time.Sleep(load)
						return report{7}, nil
					})
					waits <- time.Since(began)
					if v.Rows != 7 || err != nil {
						t.Errorf("%+v, %v", v, err)
					}
				})
			}
		}
		all.Wait()
		close(waits)
		var took []time.Duration
		for d := range waits {
			took = append(took, d)
		}
		slices.Sort(took)
		t.Logf("%s: %d runs; p50 %v, last %v", name, runs.Load(), took[len(took)/2], took[len(took)-1])
		if runs.Load() != 1 {
			t.Errorf("%d runs", runs.Load())
		}
	}
}

// Another process runs the function itself instead of getting a result without its hidden field.
func TestFlight_EveryCallerGetsAnEqualPrivateResult(t *testing.T) {
	type user struct {
		Roles []string
		Hash  string `json:"-"`
	}
	for hash, wantRuns := range map[string]int64{"": 1, "secret": 2} {
		server := redistest.Shared(t)
		options := lock.Options{Namespace: server.Prefix(t), Budget: 5 * time.Second, Logger: slog.New(slog.DiscardHandler)}
		lockers := []*lock.Locker{newLocker(t, server.Client(t), options), newLocker(t, server.Client(t), options)}
		var runs atomic.Int64
		original := user{[]string{"admin"}, hash}
		run := func(context.Context) (user, error) {
			runs.Add(1)
			redistest.Eventually(t, "the other process waits", func() bool { return lockers[0].Stats().Busy+lockers[1].Stats().Busy > 0 })
			return original, nil
		}
		var all sync.WaitGroup
		for _, l := range lockers {
			f, err := lock.NewFlight[user](l)
			is(t, err, nil)
			all.Go(func() {
				got, err := f.Do(t.Context(), "user", run)
				if err != nil || got.Hash != hash || got.Roles[0] != "admin" || &got.Roles[0] == &original.Roles[0] {
					t.Errorf("got %+v, %v, want a copy of %+v", got, err, original)
				}
			})
		}
		all.Wait()
		if runs.Load() != wantRuns {
			t.Errorf("%d runs, want %d", runs.Load(), wantRuns)
		}
	}
}

func TestFlight_WaiterTakesOverAfterFailure(t *testing.T) {
	server := redistest.Shared(t)
	failure := errors.New("no report")
	for name, fail := range map[string]func() (report, error){
		"error":  func() (report, error) { return report{}, failure },
		"panic":  func() (report, error) { panic(failure) },
		"goexit": func() (report, error) { runtime.Goexit(); return report{}, nil },
	} {
		t.Run(name, func(t *testing.T) {
			a, b := newFlight(t, newLocker(t, server.Client(t), lock.Options{Namespace: "fails"})), newFlight(t, newLocker(t, server.Client(t), lock.Options{Namespace: "fails"}))
			begun, release, first := make(chan struct{}), make(chan struct{}), make(chan error, 1)
			go func() {
				_, err := a.Do(t.Context(), "report", func(context.Context) (report, error) {
					close(begun)
					<-release
					return fail()
				})
				first <- err
			}()
			<-begun
			second := make(chan error, 1)
			go func() {
				v, err := b.Do(t.Context(), "report", func(context.Context) (report, error) { return report{1}, nil })
				if v.Rows != 1 {
					t.Errorf("%+v", v)
				}
				second <- err
			}()
			time.Sleep(20 * time.Millisecond) // the other caller may be waiting or arrive later; both must work
			close(release)
			began := time.Now()
			if err := <-first; err == nil || name == "error" && !errors.Is(err, failure) {
				t.Errorf("the caller got %v", err)
			}
			mustNil(t, <-second)
			if took := time.Since(began); took > 2*time.Second {
				t.Errorf("the other was free after %v", took)
			}
		})
	}
}

func TestFlight_RunsOncePerProcessWithoutRedis(t *testing.T) {
	server := redistest.Start(t)
	f := newFlight(t, newLocker(t, server.Client(t), lock.Options{Budget: 50 * time.Millisecond}))
	server.Pause(t)
	var runs atomic.Int64
	var all sync.WaitGroup
	for range 10 {
		all.Go(func() {
			v, err := f.Do(t.Context(), "report", func(context.Context) (report, error) {
				runs.Add(1)
				time.Sleep(200 * time.Millisecond)
				return report{7}, nil
			})
			if v.Rows != 7 || err != nil {
				t.Errorf("%+v, %v", v, err)
			}
		})
	}
	all.Wait()
	if runs.Load() != 1 {
		t.Errorf("%d runs", runs.Load())
	}
}

// Without the release, other processes would wait for the lock's TTL.
func TestFlight_ReleasesLockAfterAcquireTimeout(t *testing.T) {
	server := redistest.Start(t)
	locker := newLocker(t, server.Client(t), lock.Options{TTL: time.Hour})
	f := newFlight(t, locker)
	other := newFlight(t, newLocker(t, server.Client(t), lock.Options{Budget: 10 * time.Second}))
	mustRelease(t, mustAcquire(t, locker, "warm"))
	server.Pause(t)
	if _, err := f.Do(t.Context(), "report", func(context.Context) (report, error) { return report{1}, nil }); err != nil {
		t.Fatal(err)
	}
	if n := locker.Releasing(); n != 1 {
		t.Errorf("%d releases are pending, want 1", n)
	}
	server.Resume(t)
	got, err := other.Do(withTimeout(t, 10*time.Second), "report", func(context.Context) (report, error) { return report{2}, nil })
	if got.Rows != 2 || err != nil {
		t.Errorf("Do in another process = %+v, %v; want its own result", got, err)
	}
}

// TestFlight_EndsWithLastCaller checks that the function is canceled when the last caller leaves, not the
// first.
func TestFlight_EndsWithLastCaller(t *testing.T) {
	f := newFlight(t, newLocker(t, redistest.Shared(t).Client(t), lock.Options{}))
	begun, ended := make(chan struct{}), make(chan struct{})
	run := func(ctx context.Context) (report, error) {
		close(begun)
		<-ctx.Done()
		close(ended)
		return report{}, ctx.Err()
	}
	first, leaveFirst := context.WithCancel(t.Context())
	second, leaveSecond := context.WithCancel(t.Context())
	errs := make(chan error, 2)
	go func() { _, err := f.Do(first, "report", run); errs <- err }()
	<-begun
	go func() { _, err := f.Do(second, "report", run); errs <- err }()
	redistest.Eventually(t, "the second caller waits", func() bool { return f.Waiting() == 2 })
	leaveFirst()
	is(t, <-errs, context.Canceled)
	select {
	case <-ended:
		t.Error("it was canceled despite a waiter")
	case <-time.After(50 * time.Millisecond):
	}
	leaveSecond()
	is(t, <-errs, context.Canceled)
	<-ended
}

// TestInput_InvalidValuesAreRejected checks that invalid options and arguments are rejected, including a
// renewal interval too long to keep a lock alive for its TTL.
func TestInput_InvalidValuesAreRejected(t *testing.T) {
	rdb := redistest.Shared(t).Client(t)
	three := []redis.UniversalClient{rdb, redistest.Shared(t).Client(t), redistest.Shared(t).Client(t)}
	var none *redis.Client
	ring := redis.NewRing(&redis.RingOptions{Addrs: map[string]string{"a": "127.0.0.1:1"}})
	defer ring.Close()
	refused := func(what string, err error) {
		t.Helper()
		var config *lock.ConfigError
		if !errors.As(err, &config) || config.Remedy == "" {
			t.Errorf("%s: %v", what, err)
		}
	}
	for _, o := range []lock.Options{
		{TTL: -1}, {TTL: 500 * time.Microsecond}, {TTL: 25 * time.Hour}, {TTL: time.Second, RenewEvery: time.Second},
		{TTL: time.Second, RenewEvery: 2 * time.Second}, {RenewEvery: -5}, {MaxHold: time.Second}, {Budget: -1}, {Budget: time.Minute},
	} {
		_, err := lock.New(rdb, o)
		refused("options", err)
	}
	for _, client := range []redis.UniversalClient{nil, none, ring} {
		_, err := lock.New(client, lock.Options{})
		refused("a client", err)
	}
	for _, clients := range [][]redis.UniversalClient{nil, three[:1], three[:2], append(three, rdb), {rdb, three[1], rdb}} {
		_, err := lock.NewRedlock(clients, lock.Options{})
		refused("clients", err)
	}
	l := newLocker(t, rdb, lock.Options{})
	for _, name := range []string{"", string(make([]byte, 5000))} {
		_, err := l.Acquire(t.Context(), name)
		refused("a name", err)
		_, err = l.TryAcquire(t.Context(), name)
		refused("a name", err)
	}
	_, err := lock.NewFlight[report](nil)
	refused("a flight", err)
	_, err = newFlight(t, l).Do(t.Context(), "report", nil)
	refused("a function", err)
}
