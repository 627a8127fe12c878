package transport_test

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/faketime"
	"github.com/go-nearside/nearside/internal/transport"
)

// farTrip fits into farBudget only once, so a call fails if it needs a handshake or a second round trip.
const farTrip, farBudget = 60 * time.Millisecond, 100 * time.Millisecond

// farPool returns a go-redis client for a distant server in fake time, and the number of its dials.
func farPool(t *testing.T, trip time.Duration, settings func(*redis.Options)) (*redis.Client, *atomic.Int64) {
	// go-redis keeps the timers of calls that wait for a full pool in a global sync.Pool, but a timer must not enter or
	// leave a synctest bubble. Two collections empty a sync.Pool.
	dropTimers := func() { runtime.GC(); runtime.GC() }
	dropTimers()
	t.Cleanup(dropTimers)
	dials := new(atomic.Int64)
	return faketime.Distant(t, newMemoryServer(t).client(), trip, settings, func(o *redis.Options) {
		dial := o.Dialer
		o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
			dials.Add(1)
			return dial(ctx, network, addr)
		}
	}), dials
}

func poolSize(n int) func(*redis.Options) { return func(o *redis.Options) { o.PoolSize = n } }

// checkOneTrip checks that a read and a pipeline each succeed after one round trip.
func checkOneTrip(t *testing.T, c *transport.Client) {
	t.Helper()
	began := time.Now()
	if _, err := c.Get(background, "nothing"); err != redis.Nil || time.Since(began) != farTrip {
		t.Fatalf("a read returned %v after %v", err, time.Since(began))
	}
	began = time.Now()
	err := c.Do(background, transport.NewCommand(background, "incr", "a"), transport.NewCommand(background, "incr", "b"))
	if err != nil || time.Since(began) != farTrip {
		t.Fatalf("a pipeline returned %v after %v", err, time.Since(began))
	}
}

// borrow takes connections from the go-redis pool, as an application does for blocking commands.
func borrow(t *testing.T, rdb *redis.Client, n int) (release func()) {
	t.Helper()
	conns := make([]*redis.Conn, n)
	for i := range conns {
		conns[i] = rdb.Conn()
		if err := conns[i].Ping(background).Err(); err != nil {
			t.Fatal(err)
		}
	}
	return func() {
		for _, conn := range conns {
			conn.Close()
		}
	}
}

func inUse(rdb *redis.Client) int {
	synctest.Wait()
	stats := rdb.PoolStats()
	return int(stats.TotalConns - stats.IdleConns)
}

// A cache, a locker and each limiter have their own client but share one go-redis pool. By default, that has five
// connections per core for a cluster node.
func TestSharedPool_CallsTakeOneRoundTrip(t *testing.T) {
	for _, size := range []int{1, 5, 10, 20} {
		for _, n := range []int{1, 3, 6, 12} {
			t.Run(fmt.Sprintf("%d connections, %d clients", size, n), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					rdb, dials := farPool(t, farTrip, poolSize(size))
					clients := make([]*transport.Client, n)
					for i := range clients {
						clients[i] = open(t, rdb, farBudget)
						time.Sleep(17 * time.Millisecond) // so that their timers overlap in part
					}
					time.Sleep(5 * time.Second)
					for pause := time.Duration(0); pause < time.Minute; pause += pause/4 + time.Millisecond {
						time.Sleep(pause)
						for _, c := range clients {
							checkOneTrip(t, c)
						}
					}
					stats := rdb.PoolStats()
					if lost := dials.Load() - int64(stats.TotalConns+stats.PipelineStats.TotalConns); lost != 0 {
						t.Errorf("%d connections were discarded", lost)
					}
				})
			})
		}
	}
}

func TestSharedPool_HeldConnectionsYieldToApplication(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 12 // of which four may be held, and nine may be in use
		rdb, _ := farPool(t, farTrip, func(o *redis.Options) {
			o.PoolSize = size
			withTLS(farTrip, 0)(o)
		})
		borrow(t, rdb, size)()
		clients := []*transport.Client{open(t, rdb, 6*farTrip), open(t, rdb, 6*farTrip), open(t, rdb, 6*farTrip)}
		for _, step := range []struct{ application, least, most int }{
			{0, 4, 5}, // one more while a connection is being replaced
			{7, 2, 3},
			{9, 0, 0},
			{0, 4, 5},
		} {
			release := borrow(t, rdb, step.application)
			time.Sleep(time.Second)
			if err := readOrWrite(clients[0], true); err != nil {
				t.Fatal(err)
			}
			time.Sleep(2 * time.Second)
			for i := range 20 {
				if err := readOrWrite(clients[i%len(clients)], true); err != nil {
					t.Fatal(err)
				}
				if held := inUse(rdb) - step.application; held < step.least || held > step.most {
					t.Fatalf("%d connections are held while the application uses %d, want %d to %d", held, step.application, step.least, step.most)
				}
			}
			release()
		}
	})
}

// If one slow measurement made the server count as distant for good, an unused client would hold connections forever.
func TestSharedPool_SlowMeasurementIsCorrectedWithoutCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rdb, _ := farPool(t, time.Millisecond, func(o *redis.Options) {
			o.PoolSize = 16
			withTLS(0, 0)(o)
		})
		c := open(t, rdb, farBudget)
		time.Sleep(100 * time.Millisecond)
		c.SetDistance(farTrip)
		time.Sleep(3 * time.Second)
		if held := inUse(rdb); held != 0 || 10*c.Distance() >= farBudget {
			t.Errorf("%d connections are held, and the latency is %v", held, c.Distance())
		}
	})
}

// overlap makes n calls that overlap, and returns the number that failed.
func overlap(r *transport.Runner, n int, shape shape) int64 {
	var callers sync.WaitGroup
	var failed atomic.Int64
	for range n {
		callers.Go(func() {
			var commands []*transport.Command
			for _, key := range shape.keys("k") {
				commands = append(commands, transport.NewCommand(background, "incr", key))
			}
			if r.Do(background, commands...) != nil {
				failed.Add(1)
			}
		})
		synctest.Wait()
	}
	callers.Wait()
	return failed.Load()
}

// The timeout of a call that has to connect ends its handshake, so the pool grows only through the warm-up that follows.
func TestSharedPool_GrowsWithConcurrentCalls(t *testing.T) {
	for name, pipelines := range map[string]int{"default pipeline pool": 0, "full pipeline pool": 1, "no pipeline pool": -1} {
		for _, shape := range shapes {
			t.Run(name+"/"+shape.name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					rdb, dials := farPool(t, farTrip, func(o *redis.Options) { o.PoolSize, o.PipelinePoolSize = 5, pipelines })
					r := newRunner(t, rdb, farBudget)
					r.Warm()
					for round := range 4 {
						time.Sleep(time.Second)
						if failed := overlap(r, 4, shape); round == 3 && failed != 0 {
							t.Errorf("%d of 4 calls failed after %d dials", failed, dials.Load())
						}
					}
				})
			})
		}
	}
}

// With MaxActiveConns, go-redis fails a command instead of waiting for a connection.
func TestSharedPool_HoldsNothingWithoutTLS(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rdb, _ := farPool(t, farTrip, func(o *redis.Options) { o.PoolSize, o.MaxActiveConns = 20, 8 })
		c := open(t, rdb, farBudget)
		for range 5 {
			time.Sleep(time.Second)
			checkOneTrip(t, c)
			if held := inUse(rdb); held != 0 {
				t.Fatalf("%d connections are held", held)
			}
		}
	})
}

// Over TLS, a command that must not run twice needs a connection that has just replied. A waiting call takes over such
// a connection, even in a pool that cannot spare it afterwards.
func TestSharedPool_WaiterTakesOverVerifiedConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const trip = 30 * time.Millisecond // one verification and two commands fit into the budget
		rdb, _ := farPool(t, trip, func(o *redis.Options) {
			o.PoolSize, o.TLSConfig = 1, new(tls.Config) // the Dialer ignores it
		})
		r := newRunner(t, rdb, farBudget)
		r.Warm()
		time.Sleep(time.Second)
		if failed := overlap(r, 2, shapes[0]); failed != 0 {
			t.Errorf("%d of 2 calls failed", failed)
		}
	})
}
