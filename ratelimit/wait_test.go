package ratelimit_test

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/ratelimit"
)

// TestWait_EnforcesLimitWithoutRedis checks that Wait enforces the limit during an outage even though other
// calls are admitted, because it usually protects another service's limit.
func TestWait_EnforcesLimitWithoutRedis(t *testing.T) {
	redistest.Slow(t)
	for name, limit := range map[string]ratelimit.Limit{"spaced": ratelimit.PerSecond(20).Burst(1), "strict": ratelimit.PerSecond(20).Strict()} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server := redistest.Start(t)
			var passed atomic.Int64
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			var all sync.WaitGroup
			for range 3 { // processes, each of which uses about a third
				l := newLimiter(t, server.Client(t), ratelimit.Options{})
				all.Go(func() {
					for l.Wait(ctx, "their API", limit) == nil {
						passed.Add(1)
					}
				})
			}
			redistest.Eventually(t, "all use it", func() bool { return passed.Load() > 60 })
			server.Kill(t)
			time.Sleep(1100 * time.Millisecond) // until the earlier usage is restored
			began := time.Now()
			passed.Store(0)
			time.Sleep(3 * time.Second)
			n, d := passed.Load(), time.Since(began)
			if limit.StrictWindow {
				d += limit.Period // a burst can fall at each end of the interval
			}
			cancel()
			all.Wait()
			if most := int64(20*d/time.Second) * 5 / 4; n > most || n < 20 {
				t.Errorf("%d calls passed in %v without Redis, want 20 to %d", n, d, most)
			}
		})
	}
}

// TestWait_DifferentLimitsDoNotBlockEachOther checks that waiters for different limits are independent, and
// that a waiter whose deadline is too near fails immediately.
func TestWait_DifferentLimitsDoNotBlockEachOther(t *testing.T) {
	l := newLimiter(t, redistest.Shared(t).Client(t), ample)
	slow, free := ratelimit.PerHour(1).Named("slow"), ratelimit.PerHour(1).Named("free")
	allow(t, l, "id", 1, slow)
	ctx, cancel := context.WithCancel(t.Context())
	waited := make(chan error)
	go func() { waited <- l.Wait(ctx, "id", slow) }()
	redistest.Eventually(t, "it was refused, and waits", func() bool { return l.Stats().Refused == 1 })
	began := time.Now()
	if err := l.Wait(t.Context(), "id", free); err != nil {
		t.Error(err)
	}
	short, end := contextFor(t, 10*time.Second)
	defer end()
	if err := l.Wait(short, "id", slow); !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "slow") {
		t.Error(err)
	}
	if took := time.Since(began); took > 5*time.Second {
		t.Errorf("it took %v", took)
	}
	cancel()
	if err := <-waited; !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
}

func TestOutage_StartAndEndAreLoggedOnce(t *testing.T) {
	redistest.Slow(t)
	server := redistest.Start(t)
	var log redistest.Log
	l := newLimiter(t, server.Client(t), ratelimit.Options{Logger: slog.New(slog.NewTextHandler(&log, nil))})
	logged := func(text string) func() bool {
		return func() bool {
			_, err := l.Allow(t.Context(), "id", ratelimit.PerSecond(1000))
			return err == nil && strings.Contains(log.String(), text)
		}
	}
	server.Kill(t)
	redistest.Eventually(t, "the outage is logged", logged("Redis unavailable"))
	for range 100 {
		logged("")()
	}
	server.StartAgain(t)
	redistest.Eventually(t, "the recovery is logged", logged("Redis recovered"))
	if n := strings.Count(log.String(), "\n"); n != 2 {
		t.Errorf("%d lines: %s", n, log.String())
	}
}
