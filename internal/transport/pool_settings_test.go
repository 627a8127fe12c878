package transport_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"io"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/transport"
)

// pipeClient returns a client for use in fake time, whose server answers each round trip after rtt.
func pipeClient(t *testing.T, o redis.Options, rtt time.Duration) *redis.Client {
	o.Addr, o.DisableIdentity = "127.0.0.1:1", true
	o.MaintNotificationsConfig = &maintnotifications.Config{Mode: maintnotifications.ModeDisabled}
	o.Dialer = func(context.Context, string, string) (net.Conn, error) {
		client, node := net.Pipe()
		go func() {
			defer node.Close()
			for request := make([]byte, 1024); ; {
				n, err := node.Read(request)
				if err != nil {
					return
				}
				reply := strings.Repeat("$1\r\nv\r\n", bytes.Count(request[:n], []byte("*")))
				if bytes.Contains(request[:n], []byte("hello")) {
					reply = "-ERR unknown command\r\n"
				}
				time.Sleep(rtt)
				_, _ = io.WriteString(node, reply)
			}
		}()
		return client, nil
	}
	rdb := redis.NewClient(&o)
	t.Cleanup(func() {
		rdb.Close()
		time.Sleep(time.Minute) // lets the connections close
	})
	return rdb
}

// go-redis has a separate pool for pipelines, whose handshakes may not fit into the budget even if the server is near.
func TestConnection_PipelineSetupMayExceedBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rdb := pipeClient(t, redis.Options{PoolSize: 20, CredentialsProviderContext: func(ctx context.Context) (user, password string, err error) {
			select {
			case <-time.After(300 * time.Millisecond):
				return "", "", nil
			case <-ctx.Done():
				return "", "", ctx.Err()
			}
		}}, time.Millisecond)
		c := transport.New(rdb, 100*time.Millisecond)
		defer c.Close(time.Minute)
		for i := range 10 {
			time.Sleep(time.Second)
			if err := do(c); err != nil && i > 0 {
				t.Errorf("pipeline %d: %v", i, err)
			}
		}
	})
}

// A direct call would time out after 10 ms, and be sent again.
func TestConnection_LimiterSeesNoFailureWithinTheBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		counter := new(redistest.FailureCounter)
		c := transport.New(pipeClient(t, redis.Options{Limiter: counter}, 30*time.Millisecond), time.Second)
		defer c.Close(time.Minute)
		time.Sleep(time.Second)
		if err := get(c); err != nil || counter.Failures() != 0 {
			t.Errorf("the read returned %v, and the Limiter saw %d failures", err, counter.Failures())
		}
	})
}

// Any number of cache clients, buses, lockers and limiters must leave connections to the application, from the start.
func TestConnection_HeldConnectionsDoNotExhaustPool(t *testing.T) {
	const rtt = 30 * time.Millisecond
	for name, test := range map[string]struct{ conns, clients int }{
		"tiny pool":    {4, 2},
		"small pool":   {8, 4},
		"many clients": {20, 16},
	} {
		for link, config := range map[string]*tls.Config{"plain": nil, "TLS": new(tls.Config)} { // the Dialer ignores it
			t.Run(name+"/"+link, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					// Reaching PoolSize would wait on a pooled timer of go-redis, which must not be shared between bubbles.
					rdb := pipeClient(t, redis.Options{PoolSize: 100, MaxActiveConns: test.conns, TLSConfig: config}, rtt)
					clients := make([]*transport.Client, test.clients)
					for i := range clients {
						clients[i] = transport.New(rdb, 100*time.Millisecond)
						defer clients[i].Close(time.Minute)
					}
					for i := range 100 {
						if err := rdb.Ping(background).Err(); err != nil {
							t.Fatalf("the application's command %d: %v", i, err)
						}
						if err := get(clients[i%len(clients)]); err != nil {
							t.Fatalf("read %d: %v", i, err)
						}
						time.Sleep(100 * time.Millisecond)
					}
				})
			})
		}
	}
}
