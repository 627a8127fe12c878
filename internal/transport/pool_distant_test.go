package transport_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/transport"
)

// idleClosingConn is a connection that a load balancer closes after a pause. As under TLS, only a read reveals that.
type idleClosingConn struct {
	net.Conn
	limit    time.Duration
	lastUsed time.Time
	closed   bool
}

func (c *idleClosingConn) Write(p []byte) (int, error) {
	c.closed = c.closed || time.Since(c.lastUsed) > c.limit
	if c.closed {
		return len(p), nil
	}
	c.lastUsed = time.Now()
	return c.Conn.Write(p)
}

func (c *idleClosingConn) Read(p []byte) (int, error) {
	if c.closed {
		return 0, io.EOF
	}
	return c.Conn.Read(p)
}

// withTLS imitates TLS: connecting takes one more round trip. If idleLimit is not 0, idle connections are closed.
func withTLS(trip, idleLimit time.Duration) func(*redis.Options) {
	return func(o *redis.Options) {
		dial := o.Dialer
		o.TLSConfig = new(tls.Config) // the Dialer ignores it
		o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
			time.Sleep(trip)
			conn, err := dial(ctx, network, addr)
			if err != nil || idleLimit == 0 {
				return conn, err
			}
			return &idleClosingConn{Conn: conn, limit: idleLimit, lastUsed: time.Now()}, nil
		}
	}
}

// longHandshake adds two round trips. They stand in for selecting a database, and for go-redis's request for maintenance
// notifications, which cannot run in fake time. A call that has to connect then always fails.
func longHandshake(ctx context.Context, conn *redis.Conn) error {
	return errors.Join(conn.Ping(ctx).Err(), conn.Ping(ctx).Err())
}

// load is a sequence of bursts. The calls of a burst begin at random times within its length.
type load struct {
	name          string
	bursts, calls int
	length, pause time.Duration
}

var loads = []load{
	{name: "single calls", bursts: 12, calls: 1, length: time.Second, pause: 3 * time.Second},
	{name: "bursts", bursts: 4, calls: 40, length: 100 * time.Millisecond, pause: 3 * time.Second},
	{name: "steady", bursts: 1, calls: 300, length: 2 * time.Second},
}

// play spreads reads and writes over the clients, and returns the number that failed.
func (l load) play(clients []*transport.Client) int64 {
	random := rand.New(rand.NewPCG(1, 2))
	var failed atomic.Int64
	for range l.bursts {
		var callers sync.WaitGroup
		for range l.calls {
			delay := time.Duration(random.Int64N(int64(l.length)))
			client, write := clients[random.IntN(len(clients))], random.IntN(2) == 0
			callers.Go(func() {
				time.Sleep(delay)
				if readOrWrite(client, write) != nil {
					failed.Add(1)
				}
			})
		}
		callers.Wait()
		time.Sleep(l.pause)
	}
	return failed.Load()
}

func readOrWrite(c *transport.Client, write bool) error {
	if !write {
		_, err := c.Get(background, "present")
		return err
	}
	command := transport.NewCommand(background, "incr", "counter")
	if err := c.Do(background, command); err != nil {
		return err
	}
	return command.Err()
}

// docs/deploy.md prescribes six round trips per budget, and 16 connections for a cache, a locker and a limiter.
func TestDistantServer_PrescribedSettingsServeEveryCall(t *testing.T) {
	for _, trip := range []time.Duration{20 * time.Millisecond, 150 * time.Millisecond} {
		for link, settings := range map[string]func(*redis.Options){
			"plain":                            func(*redis.Options) {},
			"TLS":                              withTLS(trip, 0),
			"TLS, idle connections are closed": withTLS(trip, 2500*time.Millisecond),
		} {
			for _, l := range loads {
				t.Run(fmt.Sprint(trip, "/", link, "/", l.name), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						rdb, _ := farPool(t, trip, func(o *redis.Options) {
							o.PoolSize, o.MaxActiveConns = 16, 16
							o.OnConnect = longHandshake
							settings(o)
						})
						if err := rdb.Set(background, "present", "value", 0).Err(); err != nil {
							t.Fatal(err)
						}
						clients := []*transport.Client{open(t, rdb, 6*trip), open(t, rdb, 6*trip), open(t, rdb, 6*trip)}
						time.Sleep(15 * trip) // the warm-up

						if failed := l.play(clients); failed > 0 {
							t.Errorf("%d of %d calls failed", failed, l.bursts*l.calls)
						}
					})
				})
			}
		}
	}
}
