package transport_test

import (
	"context"
	"fmt"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/faketime"
	"github.com/go-nearside/nearside/internal/transport"
)

// lossyConn discards writes during an outage, so that their replies never arrive.
type lossyConn struct {
	net.Conn
	outage *atomic.Bool
}

func (c lossyConn) Write(p []byte) (int, error) {
	if c.outage.Load() {
		return len(p), nil
	}
	return c.Conn.Write(p)
}

// lossy makes all connections of a client lossyConns.
func lossy(outage *atomic.Bool) func(*redis.Options) {
	return func(o *redis.Options) {
		dial := o.Dialer
		o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := dial(ctx, network, addr)
			return lossyConn{conn, outage}, err
		}
	}
}

// A handshake that began during an outage hangs beyond its end. A later call must neither wait for it until its
// own deadline, nor receive its timeout.
func TestConnection_HungHandshakeDoesNotFailLaterCall(t *testing.T) {
	const trip, budget = 20 * time.Millisecond, 600 * time.Millisecond
	for _, length := range []time.Duration{650 * time.Millisecond, 1100 * time.Millisecond, 1250 * time.Millisecond} {
		for delay := time.Duration(0); delay <= 1500*time.Millisecond; delay += 60 * time.Millisecond {
			t.Run(fmt.Sprint(length, "+", delay), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					var outage atomic.Bool
					r := newRunner(t, faketime.Distant(t, newMemoryServer(t).client(), trip, lossy(&outage)), budget)
					ping := func() error { return doOne(r, transport.NewCommand(background, "ping")) }
					eventually(t, "a connection", func() bool { return ping() == nil })

					var caller sync.WaitGroup
					defer caller.Wait()
					outage.Store(true)
					caller.Go(func() {
						for outage.Load() {
							_ = ping()
						}
					})
					time.Sleep(length)
					outage.Store(false)
					time.Sleep(delay)
					if began, err := time.Now(), ping(); err != nil {
						t.Errorf("after %v: %v", time.Since(began), err)
					}
				})
			})
		}
	}
}

// The timeout of a call starts a warm-up, whose handshake cannot be interrupted and outlasts the deadline of Close.
func TestClose_WaitsForTheHandshakeOfAWarmUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const budget = 100 * time.Millisecond
		var outage atomic.Bool
		outage.Store(true)
		r := transport.NewRunner(faketime.Distant(t, newMemoryServer(t).client(), time.Millisecond, lossy(&outage)), budget)
		checkClass(t, doOne(r, transport.NewCommand(background, "ping")), transport.Timeout)
		time.Sleep(10 * time.Millisecond)

		began := time.Now()
		left := r.Close(budget)
		if took := time.Since(began); left != 0 || took > time.Second {
			t.Errorf("Close left %d goroutines after %v", left, took)
		}
	})
}

// The dial of the warm-up times out, which must not affect a call.
func TestConnection_DialTimeoutOfEarlierAttemptIsRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var dials atomic.Int64
		r := newRunner(t, faketime.Distant(t, newMemoryServer(t).client(), 20*time.Millisecond, func(o *redis.Options) {
			dial := o.Dialer
			o.DialerRetries = 1
			o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
				if dials.Add(1) > 1 {
					return dial(ctx, network, addr)
				}
				time.Sleep(200 * time.Millisecond)
				return nil, &net.OpError{Op: "dial", Err: os.ErrDeadlineExceeded}
			}
		}), 600*time.Millisecond)
		r.Warm()
		time.Sleep(100 * time.Millisecond)
		if err := doOne(r, transport.NewCommand(background, "ping")); err != nil {
			t.Error(err)
		}
	})
}
