// Package feedtest runs feeds in tests.
package feedtest

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// Run runs a feed until stop is called or the test ends. stop waits for the feed to return, and may be called from any goroutine.
func Run(t testing.TB, feed interface{ Run(context.Context) error }) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- feed.Run(ctx) }()
	stop = sync.OnceFunc(func() {
		cancel()
		if err := <-ended; err != nil {
			t.Errorf("Run: %v", err)
		}
	})
	t.Cleanup(stop)
	return stop
}

// Eventually is [redistest.Eventually] with a timeout of one minute, because a feed may have to
// reconnect or rejoin a consumer group first.
func Eventually(t testing.TB, desc string, cond func() bool) {
	t.Helper()
	if !redistest.Within(time.Minute, cond) {
		t.Fatalf("timed out waiting for: %s", desc)
	}
}
