package ratelimit_test

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/ratelimit"
)

// hungClient returns a client of a server that reads commands and never replies. The server closes its connections when
// the test ends.
func hungClient(t *testing.T, timeout time.Duration) *redis.Client {
	ended := t.Context()
	dial := func(context.Context, string, string) (net.Conn, error) {
		client, server := net.Pipe()
		context.AfterFunc(ended, func() { server.Close() })
		go func() { _, _ = io.Copy(io.Discard, server) }()
		return client, nil
	}
	rdb := redis.NewClient(&redis.Options{Addr: "127.0.0.1:1", Dialer: dial, ReadTimeout: timeout, WriteTimeout: timeout})
	t.Cleanup(func() {
		rdb.Close()
		time.Sleep(time.Minute) // any call that outlasts Close must end inside the bubble
	})
	return rdb
}

// With timeouts of -2, a handshake never ends, so Close must not extend its deadline for one.
func TestClose_DurationIsBoundedWhileRedisHangs(t *testing.T) {
	const budget = 50 * time.Millisecond
	for _, timeout := range []time.Duration{0, -1, -2} {
		for _, uptime := range []time.Duration{0, 300 * time.Millisecond, 2 * time.Second} {
			t.Run(fmt.Sprintf("timeout %d after %v", timeout, uptime), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					limiter, err := ratelimit.New(hungClient(t, timeout), "api", ratelimit.Options{Budget: budget, Logger: slog.New(slog.DiscardHandler)})
					if err != nil {
						t.Fatal(err)
					}
					if result, err := limiter.Allow(t.Context(), "a", ratelimit.PerSecond(1)); err != nil || result.Err == nil {
						t.Errorf("Allow returned %+v, %v; want a decision of the failure policy", result, err)
					}
					time.Sleep(uptime)

					began := time.Now()
					err = limiter.Close()
					if took, limit := time.Since(began), budget+time.Second; took > limit {
						t.Errorf("Close took %v, want at most %v", took, limit)
					}
					if hasDeadlines := timeout != -2; hasDeadlines != (err == nil) {
						t.Errorf("Close returned %v; want an error only for connections without deadlines", err)
					}
				})
			})
		}
	}
}
