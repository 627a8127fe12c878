package transport_test

import (
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/faketime"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/transport"
)

// distant returns a proxy with the given round-trip time, and options for a client that performs go-redis's
// full handshake through it.
func distant(t testing.TB, server *redistest.Server, trip time.Duration) (*redistest.Proxy, func(*redis.Options)) {
	t.Helper()
	proxy := redistest.NewProxy(t, server.Addr())
	proxy.Delay(redistest.ToServer, trip/2)
	proxy.Delay(redistest.ToClient, trip/2)
	return proxy, func(o *redis.Options) {
		o.Addr, o.DisableIdentity, o.MaintNotificationsConfig = proxy.Addr(), false, nil
	}
}

// TestConnection_SetupMayExceedBudget checks that commands succeed once a connection exists, if a round trip
// fits into the budget but connecting does not.
func TestConnection_SetupMayExceedBudget(t *testing.T) {
	for _, shape := range shapes {
		t.Run(shape.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server := newMemoryServer(t)
				r := newRunner(t, faketime.Distant(t, server.client(), 40*time.Millisecond), 100*time.Millisecond)
				script, keys := counter("count"), shape.keys("k")
				if r.Warm(); r.Do(background, transport.NewCommand(background, "ping")) == nil {
					t.Fatal("connecting fits into the budget, so the test is ineffective")
				}
				eventually(t, "a connection", func() bool { return r.Do(background, calls(script, keys)...) == nil })
				failed := 0
				runs, _ := server.client().Get(background, keys[0]).Int()
				for n := range 60 {
					if n%20 == 19 { // losing all connections may cost only one reconnect
						server.cut()
						eventually(t, "another connection", func() bool { return r.Do(background, gets(keys)...) == nil })
					}
					if r.Do(background, calls(script, keys)...) == nil {
						runs++
					} else {
						failed++
					}
				}
				if failed > 0 {
					t.Errorf("%d of 60 calls got no answer", failed)
				}
				if n, _ := server.client().Get(background, keys[0]).Int(); n != runs {
					t.Errorf("the script ran %d times, and was answered %d times", n, runs)
				}
			})
		})
	}
}

// gets returns a GET of each key.
func gets(keys []string) []*transport.Command {
	commands := make([]*transport.Command, len(keys))
	for i, key := range keys {
		commands[i] = transport.NewCommand(background, "get", key)
	}
	return commands
}

// The first call connects by itself if it has the time.
func TestConnection_FirstCallUsesRestOfBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const trip = 50 * time.Millisecond // connecting takes three, and the command one
		var connects atomic.Int64
		r := newRunner(t, faketime.Distant(t, newMemoryServer(t).client(), trip, func(o *redis.Options) {
			o.OnConnect = func(context.Context, *redis.Conn) error { connects.Add(1); return nil }
		}), 6*trip)
		if err := doOne(r, transport.NewCommand(background, "incr", "k")); err != nil || connects.Load() != 1 {
			t.Errorf("the first call returned %v, and OnConnect ran %d times", err, connects.Load())
		}
	})
}

// TestConnection_SetupMayUseLongBudget checks that a call with a long budget gets a reply from a very distant
// server.
func TestConnection_SetupMayUseLongBudget(t *testing.T) {
	redistest.Slow(t)
	server := redistest.Shared(t)
	_, far := distant(t, server, 400*time.Millisecond)
	r := newRunner(t, server.Client(t, far), ample)
	if err := r.Do(background, transport.NewCommand(background, "ping")); err != nil {
		t.Errorf("the first command: %v", err)
	}
}

// TestConnection_SmallPoolIsShared checks that the application and the runner can both use a small pool of
// connections to a distant server.
func TestConnection_SmallPoolIsShared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rdb := faketime.Distant(t, newMemoryServer(t).client(), 30*time.Millisecond, func(o *redis.Options) { o.PoolSize = 1 })
		runners := []*transport.Runner{newRunner(t, rdb, 100*time.Millisecond), newRunner(t, rdb, 100*time.Millisecond)}
		for _, r := range runners {
			eventually(t, "an answer", func() bool { return r.Do(background, transport.NewCommand(background, "get", "nothing")) == nil })
		}
		for round := range 10 {
			if err := rdb.Ping(background).Err(); err != nil {
				t.Errorf("round %d, the application: %v", round, err)
			}
			for i, r := range runners {
				if err := r.Do(background, transport.NewCommand(background, "get", "nothing")); err != nil {
					t.Errorf("round %d, runner %d: %v", round, i, err)
				}
			}
		}
	})
}

// TestConnection_ClosedWhileIdleIsReplaced_Long checks that connections closed while idle neither fail a call
// nor run a command twice. With TLS, go-redis notices only after it has sent a command.
func TestConnection_ClosedWhileIdleIsReplaced_Long(t *testing.T) {
	redistest.Slow(t)
	server := redistest.Shared(t)
	for _, protocol := range []int{2, 3} {
		for _, trip := range []time.Duration{0, 20 * time.Millisecond} {
			for _, shape := range shapes {
				t.Run(strings.Join([]string{"RESP" + string(rune('0'+protocol)), trip.String(), shape.name}, "/"), func(t *testing.T) {
					t.Parallel()
					balancer := redistest.NewProxy(t, server.Addr())
					config := balancer.TLS(t)
					balancer.CloseIdle(time.Second)
					link := redistest.NewProxy(t, balancer.Addr())
					link.Delay(redistest.ToServer, trip/2)
					link.Delay(redistest.ToClient, trip/2)
					rdb := server.Client(t, func(o *redis.Options) {
						o.Addr, o.TLSConfig, o.Protocol, o.PoolSize = link.Addr(), config, protocol, 16
					})
					r := newRunner(t, rdb, time.Second)
					script, keys := counter(server.Prefix(t)), shape.keys(server.Prefix(t))
					r.Warm()
					eventually(t, "a connection", func() bool { return r.Do(background, calls(script, keys)...) == nil })
					for round := range 4 {
						fillPool(rdb)
						balancer.Await(t, "the connections of the pool are closed", func(s redistest.Stats) bool { return s.Live <= 2 })
						var callers sync.WaitGroup
						for n := range 4 {
							callers.Go(func() {
								var err error
								if n%2 == 0 {
									err = r.Do(background, calls(script, keys)...)
								} else {
									err = r.Do(background, transport.NewCommand(background, "get", keys[0]))
								}
								if err != nil {
									t.Errorf("round %d, call %d: %v", round, n, err)
								}
							})
						}
						callers.Wait()
					}
					checkValues(t, server, "9", keys...)
				})
			}
		}
	}
}

// A script may turn out to be missing when it is resent after a closed connection. Loading it must not use
// another closed connection.
func TestConnection_ScriptIsLoadedAfterClosedConnections(t *testing.T) {
	server := redistest.Start(t)
	proxy := redistest.NewProxy(t, server.Addr())
	config := proxy.TLS(t)
	rdb := server.Client(t, func(o *redis.Options) { o.Addr, o.TLSConfig, o.PoolSize = proxy.Addr(), config, 16 })
	r := newRunner(t, rdb, ample)
	mustDo(t, r, transport.NewCommand(background, "echo", "hello")) // the runner holds this connection, which stays open
	var pooled []*redis.Conn
	for range 3 {
		conn := rdb.Conn()
		pooled = append(pooled, conn)
		admin(t, server, "client", "kill", "id", conn.ClientID(background).Val())
	}
	proxy.Await(t, "the pooled connections are closed", func(s redistest.Stats) bool { return s.Accepted-s.Live >= len(pooled) })
	for _, conn := range pooled {
		conn.Close()
	}
	key := server.Prefix(t)
	if err := doOne(r, counter(key).Repeatable().Command(background, key)); err != nil {
		t.Error(err)
	}
	checkValues(t, server, "1", key)
}

// fillPool opens half of the connections of a client's pool.
func fillPool(rdb *redis.Client) {
	var all sync.WaitGroup
	conns := make([]*redis.Conn, rdb.Options().PoolSize/2)
	for i := range conns {
		conns[i] = rdb.Conn()
		all.Go(func() { _ = conns[i].Ping(background).Err() }) // fails if the proxy has closed it
	}
	all.Wait()
	for _, conn := range conns {
		conn.Close()
	}
}

// TestConnection_TruncatedReplyIsAnError checks that a reply truncated at any point is an error, and that the
// replies before it are kept.
func TestConnection_TruncatedReplyIsAnError(t *testing.T) {
	const whole = "$2\r\nv0\r\n"
	for _, broken := range []string{"", "$", "$5", "$5\r\n", "$5\r\nhe", "$0\r\n", "$0\r\n\r", "*2\r\n", "*2\r\n$1\r\na\r\n", "*0", "%1\r\n$1\r\na\r\n", ":1", "+O"} {
		t.Run(broken, func(t *testing.T) {
			listener, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			var server sync.WaitGroup
			server.Go(func() {
				for {
					conn, err := listener.Accept()
					if err != nil {
						return
					}
					server.Go(func() { serveTruncated(conn, whole+broken) })
				}
			})
			defer server.Wait()
			defer listener.Close()
			rdb := redistest.Shared(t).Client(t, func(o *redis.Options) { o.Addr, o.Protocol = listener.Addr().String(), 2 })
			defer rdb.Close()
			r := newRunner(t, rdb, ample)
			commands := []*transport.Command{
				transport.NewCommand(background, "getdel", "a"), transport.NewCommand(background, "getdel", "b"), transport.NewCommand(background, "getdel", "c"),
			}
			if err := r.Do(background, commands...); err != nil {
				t.Fatal(err)
			}
			if v, err := commands[0].Text(); v != "v0" || err != nil {
				t.Errorf("before the truncation: %q, %v", v, err)
			}
			for _, c := range commands[1:] {
				if v, err := c.Val(), c.Err(); !transport.Unknown(err) {
					t.Errorf("after the truncation: %v, %v; want unknown", v, err)
				}
			}
		})
	}
}

// serveTruncated answers a handshake and TIME. It answers GETDEL with reply and closes the connection.
func serveTruncated(conn net.Conn, reply string) {
	defer conn.Close()
	for buffer := make([]byte, 4096); ; {
		n, err := conn.Read(buffer)
		if err != nil {
			return
		}
		switch request := string(buffer[:n]); {
		case strings.Contains(request, "getdel"):
			_, _ = io.WriteString(conn, reply)
			return
		case strings.Contains(request, "time"):
			_, err = io.WriteString(conn, "*2\r\n$1\r\n1\r\n$1\r\n1\r\n")
		default:
			_, err = io.WriteString(conn, strings.Repeat("-ERR unknown command\r\n", strings.Count(request, "*")))
		}
		if err != nil && !errors.Is(err, net.ErrClosed) {
			return
		}
	}
}

// countingLimiter is a go-redis Limiter that counts the operations it admits.
type countingLimiter struct{ allowed atomic.Int64 }

func (l *countingLimiter) Allow() error     { l.allowed.Add(1); return nil }
func (*countingLimiter) ReportResult(error) {}

// Under TLS, commands on a held connection must pass the hooks and the Limiter of the user's client.
func TestConnection_HeldConnectionUsesHooks(t *testing.T) {
	server := redistest.Shared(t)
	limiter, counter := new(countingLimiter), new(redistest.Counter)
	proxy := redistest.NewProxy(t, server.Addr())
	config := proxy.TLS(t)
	rdb := server.Client(t, func(o *redis.Options) { o.Addr, o.TLSConfig, o.Limiter, o.PoolSize = proxy.Addr(), config, limiter, 16 })
	rdb.AddHook(counter)
	r := newRunner(t, rdb, ample)
	for range 2 { // the second command uses the connection of the first
		mustDo(t, r, transport.NewCommand(background, "echo", "hello"))
	}
	if n := counter.Snapshot().Commands["echo"]; n != 2 || limiter.allowed.Load() < 2 {
		t.Errorf("the hook saw %d commands and the limiter %d, want 2 and at least 2", n, limiter.allowed.Load())
	}
}

// After any pause, a call to a distant server must find an established connection.
func TestConnection_PauseDoesNotDelayCalls(t *testing.T) {
	const rtt = 60 * time.Millisecond
	withDialer(t, slowDialer(rtt), 100*time.Millisecond, func(t *testing.T, c *transport.Client) {
		time.Sleep(time.Second)
		for pause := time.Duration(0); pause < 10*time.Minute; pause += pause/8 + time.Millisecond {
			time.Sleep(pause)
			began := time.Now()
			if _, err := c.Get(background, "k"); err != nil || time.Since(began) != rtt {
				t.Errorf("after a pause of %v: %v after %v", pause, err, time.Since(began))
			}
		}
	})
}

// delayedConn takes a millisecond for each write.
type delayedConn struct{ net.Conn }

func (c delayedConn) Write(data []byte) (int, error) {
	time.Sleep(time.Millisecond)
	return c.Conn.Write(data)
}

// go-redis has a separate pool for pipelines. A handshake in either pool would delay the first concurrent calls.
func TestPool_ConnectsForEachWorkerInAdvance(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := newMemoryServer(t)
		rdb := redis.NewClient(&redis.Options{Addr: "127.0.0.1:1", Dialer: func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := server.dial(ctx, network, addr)
			return delayedConn{conn}, err
		}})
		defer rdb.Close()
		c := transport.New(rdb, ample)
		defer c.Close(ample)
		time.Sleep(time.Second)
		if stats := rdb.PoolStats(); stats.IdleConns != 3 || stats.PipelineStats.IdleConns != 3 {
			t.Errorf("%d connections for commands and %d for pipelines, want 3 of each", stats.IdleConns, stats.PipelineStats.IdleConns)
		}
	})
}
