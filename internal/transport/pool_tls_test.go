package transport_test

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/transport"
)

// tlsPool returns a go-redis client with TLS and 16 connections.
func tlsPool(t *testing.T, trip time.Duration, settings ...func(*redis.Options)) *redis.Client {
	rdb, _ := farPool(t, trip, func(o *redis.Options) {
		o.PoolSize = 16
		withTLS(trip, 0)(o)
		for _, set := range settings {
			set(o)
		}
	})
	return rdb
}

func TestTLS_NothingIsHeldBetweenBurstsToANearServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rdb := tlsPool(t, time.Millisecond)
		r := newRunner(t, rdb, farBudget)
		for burst := range 3 {
			if failed := overlap(r, 8, shapes[0]); failed != 0 {
				t.Fatalf("burst %d: %d calls failed", burst, failed)
			}
			if held := inUse(rdb); held != 4 {
				t.Errorf("burst %d: %d connections are held at its end, want 4", burst, held)
			}
			time.Sleep(time.Second)
			if held := inUse(rdb); held != 0 {
				t.Errorf("burst %d: %d connections are held a second later", burst, held)
			}
		}
	})
}

func TestTLS_HeldConnectionIsReturnedWhileADialHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var hanging atomic.Bool
		rdb := tlsPool(t, farTrip, func(o *redis.Options) {
			dial := o.Dialer
			o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
				if hanging.Load() {
					<-ctx.Done()
					return nil, ctx.Err()
				}
				return dial(ctx, network, addr)
			}
		})
		r := newRunner(t, rdb, 6*farTrip)
		mustDo(t, r, transport.NewCommand(background, "incr", "counter"))
		hanging.Store(true)
		if held := inUse(rdb); held != 1 {
			t.Fatalf("%d connections are held, want 1", held)
		}

		time.Sleep(2500 * time.Millisecond) // a connection is trusted for two seconds
		if held := inUse(rdb); held != 0 {
			t.Errorf("%d connections are still held", held)
		}
	})
}

// The other call keeps its connection, so waiting for that one only delays the write.
func TestTLS_LongBudgetDoesNotProlongTheWaitForAConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const readBudget, writeBudget = 6 * farTrip, 10 * time.Second
		rdb := tlsPool(t, farTrip, poolSize(4)) // too small to hold any
		borrow(t, rdb, 4)()
		newRunner(t, rdb, readBudget).Warm()
		writer := newRunner(t, rdb, writeBudget)
		time.Sleep(time.Second)

		var blocked sync.WaitGroup
		defer blocked.Wait()
		blocked.Go(func() { _ = writer.Do(background, transport.NewCommand(background, "blpop", "list", 8)) })
		time.Sleep(3 * farTrip)

		began := time.Now()
		mustDo(t, writer, transport.NewCommand(background, "incr", "counter"))
		if took, want := time.Since(began), readBudget/2+2*farTrip; took != want {
			t.Errorf("the write took %v, want %v", took, want)
		}
	})
}
