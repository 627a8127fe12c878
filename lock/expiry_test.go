package lock_test

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"

	"github.com/go-nearside/nearside/cache/cachetest"
	"github.com/go-nearside/nearside/lock"
)

// droppingConn discards requests while silent is set.
type droppingConn struct {
	net.Conn
	silent *atomic.Bool
}

func (c droppingConn) Write(p []byte) (int, error) {
	if c.silent.Load() {
		return len(p), nil
	}
	return c.Conn.Write(p)
}

// TestLease_EndsExactlyAtItsExpiry checks that neither a hanging nor a failing renewal delays the notification of the holder.
func TestLease_EndsExactlyAtItsExpiry(t *testing.T) {
	for _, hangs := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			var silent atomic.Bool
			server := cachetest.NewRedis(t)
			dial := server.Client().Options().Dialer
			rdb := redis.NewClient(&redis.Options{
				Addr: "127.0.0.1:1", MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled},
				Dialer: func(ctx context.Context, network, addr string) (net.Conn, error) {
					conn, err := dial(ctx, network, addr)
					return droppingConn{conn, &silent}, err
				},
			})
			t.Cleanup(func() { mustNil(t, rdb.Close()) })
			lease := mustAcquire(t, newLocker(t, rdb, lock.Options{TTL: 600 * time.Millisecond}), "job")
			if silent.Store(hangs); !hangs {
				server.Down()
			}
			if awaitEnd(t, lease); !time.Now().Equal(lease.ValidUntil()) {
				t.Errorf("the holder was notified %v late", time.Since(lease.ValidUntil()))
			}
			time.Sleep(time.Minute) // for go-redis to give up
		})
	}
}
