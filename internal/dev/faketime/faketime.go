// Package faketime provides network latency for tests that run in testing/synctest.
package faketime

import (
	"context"
	"net"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"
)

// Distant returns a client for the in-memory server of near, with the given round-trip time. It takes three round
// trips to connect: the dial and two for the handshake.
func Distant(t testing.TB, near *redis.Client, trip time.Duration, change ...func(*redis.Options)) *redis.Client {
	options := &redis.Options{
		Addr:                     near.Options().Addr,
		MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled}, // its mutex would stop the clock
		Dialer: func(ctx context.Context, network, addr string) (net.Conn, error) {
			time.Sleep(trip)
			conn, err := near.Options().Dialer(ctx, network, addr)
			if err != nil {
				return nil, err
			}
			return slowConn{conn, trip}, nil
		},
	}
	for _, apply := range change {
		apply(options)
	}
	rdb := redis.NewClient(options)
	t.Cleanup(func() {
		rdb.Close()
		time.Sleep(time.Minute) // lets the dials end
	})
	return rdb
}

// slowConn delays each request by a round-trip time.
type slowConn struct {
	net.Conn
	trip time.Duration
}

func (c slowConn) Write(p []byte) (int, error) {
	time.Sleep(c.trip)
	return c.Conn.Write(p)
}
