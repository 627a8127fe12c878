package invalidation_test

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

	"github.com/go-nearside/nearside/invalidation"
)

// dialHungServer returns a connection to a server that reads commands and never replies.
func dialHungServer(context.Context, string, string) (net.Conn, error) {
	client, server := net.Pipe()
	go func() { _, _ = io.Copy(io.Discard, server) }()
	return client, nil
}

// closeOnHungServer closes a bus that has run for some time and has a failed message to announce.
func closeOnHungServer(t *testing.T, budget, uptime time.Duration) (took time.Duration, err error) {
	synctest.Test(t, func(t *testing.T) {
		defer time.Sleep(time.Minute) // any call that outlasts Close must end inside the bubble
		rdb := redis.NewClient(&redis.Options{Addr: "127.0.0.1:1", Dialer: dialHungServer})
		defer rdb.Close()
		bus, openErr := invalidation.Open(rdb, invalidation.Config{Heartbeat: 30 * time.Millisecond, Budget: budget, Logger: slog.New(slog.DiscardHandler)})
		if openErr != nil {
			t.Fatal(openErr)
		}
		if bus.Publish(t.Context(), "user", "1") == nil {
			t.Error("Publish succeeded without a reply")
		}
		time.Sleep(uptime)

		began := time.Now()
		err = bus.Close()
		took = time.Since(began)
	})
	return took, err
}

// A heartbeat is always due while Redis hangs, and each timeout normally starts a handshake in the background.
func TestClose_DurationIsBoundedWhileRedisHangs(t *testing.T) {
	for _, budget := range []time.Duration{50 * time.Millisecond, 300 * time.Millisecond, 700 * time.Millisecond} {
		t.Run(fmt.Sprint("budget of ", budget), func(t *testing.T) {
			for uptime := time.Duration(0); uptime < 2*time.Second; uptime += 47 * time.Millisecond {
				took, err := closeOnHungServer(t, budget, uptime)
				if limit := budget + time.Second; took > limit || err != nil {
					t.Errorf("after %v: Close took %v and returned %v; want nil within %v", uptime, took, err, limit)
				}
			}
		})
	}
}
