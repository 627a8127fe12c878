package lock_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/lock"
)

func TestMain(m *testing.M) {
	if os.Getenv(redisVariable) != "" {
		if err := work(os.Stdin, os.Stdout); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		os.Exit(0)
	}
	redistest.Run(m)
}

var namespaces sync.Map // by test

// noticesLossSoon is for tests in real time that wait for a renewal to find the lock gone. With a short TTL instead, a
// brief stall of the machine would expire the lease first.
var noticesLossSoon = lock.Options{TTL: time.Minute, RenewEvery: 30 * time.Millisecond}

// newLocker returns a locker that is closed when the test ends.
func newLocker(t testing.TB, rdb redis.UniversalClient, options lock.Options) *lock.Locker {
	t.Helper()
	if options.Namespace == "" {
		name, _ := namespaces.LoadOrStore(t, fmt.Sprint(t.Name(), time.Now().UnixNano())) // unique for each run
		options.Namespace = name.(string)
	}
	if options.Logger == nil {
		options.Logger = slog.New(slog.DiscardHandler)
	}
	l, err := lock.New(rdb, options)
	if err != nil {
		t.Fatal(err)
	}
	closeLater(t, l)
	return l
}

func closeLater(t testing.TB, l *lock.Locker) {
	t.Cleanup(func() {
		if err := l.Close(); err != nil {
			t.Error(err)
		}
	})
}

func mustAcquire(t testing.TB, l *lock.Locker, name string) *lock.Lease {
	t.Helper()
	lease, err := l.Acquire(withTimeout(t, 20*time.Second), name)
	if err != nil {
		t.Fatal(err)
	}
	return lease
}

func mustRelease(t testing.TB, lease *lock.Lease) {
	t.Helper()
	if err := lease.Release(t.Context()); err != nil {
		t.Fatal(err)
	}
}

func withTimeout(t testing.TB, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}

func is(t testing.TB, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Errorf("got %v, want %v", err, want)
	}
}

// lostBy checks that err is a LostError with one of the reasons.
func lostBy(t testing.TB, err error, want ...lock.Reason) {
	t.Helper()
	var lost *lock.LostError
	if !errors.As(err, &lost) || !errors.Is(err, lock.ErrLost) {
		t.Errorf("got %v, want a lost lock", err)
		return
	}
	for _, reason := range want {
		if lost.Reason == reason {
			return
		}
	}
	t.Errorf("lost with reason %s, want %v", lost.Reason, want)
}

// dialTo returns a dialer that connects to the current value of address.
func dialTo(address *atomic.Value) func(context.Context, string, string) (net.Conn, error) {
	return func(ctx context.Context, network, _ string) (net.Conn, error) {
		var d net.Dialer
		return d.DialContext(ctx, network, address.Load().(string))
	}
}

// awaitEnd waits until a lease ends without a release.
func awaitEnd(t testing.TB, lease *lock.Lease) {
	t.Helper()
	select {
	case <-lease.Context().Done():
	case <-time.After(15 * time.Second):
		t.Fatal("the lease did not end")
	}
}
