package ratelimit_test

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/ratelimit"
)

func TestMain(m *testing.M) { redistest.Run(m) }

var namespaces sync.Map // by test

// newLimiter returns a limiter that is closed when the test ends.
func newLimiter(t testing.TB, rdb redis.UniversalClient, options ratelimit.Options) *ratelimit.Limiter {
	t.Helper()
	if options.Namespace == "" {
		name, _ := namespaces.LoadOrStore(t, fmt.Sprint(t.Name(), time.Now().UnixNano())) // unique for each run
		options.Namespace = name.(string)
	}
	if options.Logger == nil {
		options.Logger = slog.New(slog.DiscardHandler)
	}
	l, err := ratelimit.New(rdb, "test", options)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := l.Close(); err != nil {
			t.Error(err)
		}
	})
	return l
}

// allow makes one call, and fails the test if Redis did not decide it.
func allow(t testing.TB, l *ratelimit.Limiter, id string, n int64, limits ...ratelimit.Limit) ratelimit.Result {
	t.Helper()
	r, err := l.AllowN(t.Context(), id, n, limits...)
	if err != nil || r.Err != nil {
		t.Fatalf("%v, %v", err, r.Err)
	}
	return r
}

var errDeadline = context.DeadlineExceeded

func contextFor(t testing.TB, d time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeout(t.Context(), d)
}

// dialTo returns a dialer that connects to the current value of address.
func dialTo(address *atomic.Value) func(context.Context, string, string) (net.Conn, error) {
	return func(ctx context.Context, network, _ string) (net.Conn, error) {
		var d net.Dialer
		return d.DialContext(ctx, network, address.Load().(string))
	}
}
