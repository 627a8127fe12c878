package transport_test

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"

	"github.com/go-nearside/nearside/internal/transport"
)

// TestBreaker_CountsHungRoundTrips checks that a hung round trip counts as a failure when its budget ends,
// even if all workers were busy and its caller has left.
func TestBreaker_CountsHungRoundTrips(t *testing.T) {
	for name, method := range methods {
		t.Run(name, func(t *testing.T) {
			withFakeServer(t, func(t *testing.T, c *transport.Client, p *fakeServer) {
				defer p.hang()()
				for n := range 5 {
					checkOpenBreakers(t, c, 0, "too early")
					began := time.Now()
					if err := method(c); transport.Classify(err) != transport.Timeout {
						t.Errorf("call %d: %v after %v", n, err, time.Since(began))
					}
					synctest.Sleep(time.Second) // a round trip starts late if the workers hang
				}
				checkOpenBreakers(t, c, 1, "after five hung round trips")
			})
		})
	}
}

// TestBreaker_ChecksAgainAfterHungCheck tests that health checks continue after one hangs, including one that
// go-redis never returns, while all regular workers hang too.
func TestBreaker_ChecksAgainAfterHungCheck(t *testing.T) {
	withFakeServer(t, func(t *testing.T, c *transport.Client, p *fakeServer) {
		release := p.hang()
		defer release()
		var hung sync.WaitGroup
		for range 2 { // the regular workers
			hung.Go(func() { _ = sendDelete(c) })
			synctest.Wait()
		}
		hung.Wait()
		p.stopHanging()
		fail(t, c, p, deleteKey, 5)
		defer p.hang()()
		time.Sleep(time.Second + 1)
		before, _ := p.trips()
		for range 29 { // ends before the budget of the next check does
			_ = get(c)
			time.Sleep(100 * time.Millisecond)
		}
		if after, _ := p.trips(); after != before+1 {
			t.Errorf("%d checks", after-before)
		}
		p.stopHanging()
		p.replyWith(nil)
		time.Sleep(2 * time.Second)
		time.Sleep(time.Second)
		if err := get(c); err != nil {
			t.Errorf("after Redis has recovered: %v", err)
		}
	})
}

// TestBreaker_IgnoresCanceledCallers checks that the breaker stays closed when many callers leave before a
// slow Redis replies.
func TestBreaker_IgnoresCanceledCallers(t *testing.T) {
	withFakeServer(t, func(t *testing.T, c *transport.Client, p *fakeServer) { cancelCalls(t, c, p.hang()) })
	synctest.Test(t, func(t *testing.T) { // a cluster whose nodes are not discovered yet
		p := new(fakeServer)
		rdb := redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{"127.0.0.1:1"}})
		rdb.AddHook(p)
		defer rdb.Close()
		c := transport.New(rdb, 2*time.Second)
		p.replyWith(io.EOF)
		cancelCalls(t, c, p.hang())
		fail(t, c, p, get, 5)
		checkOpenBreakers(t, c, 1, "after five failures of an undiscovered cluster")
		checkRejected(t, c, p)
		fail(t, c, p, deleteKey, 5)
		if left := c.Close(time.Minute); left != 0 {
			t.Errorf("%d round trips are still running", left)
		}
		time.Sleep(time.Minute) // lets go-redis finish its dials
	})
}

func cancelCalls(t *testing.T, c *transport.Client, release func()) {
	t.Helper()
	var calls sync.WaitGroup
	for n := range 50 {
		calls.Go(func() {
			ctx, cancel := context.WithTimeout(context.Background(), 10*time.Millisecond)
			defer cancel()
			if n%2 == 0 {
				time.AfterFunc(5*time.Millisecond, cancel)
			}
			if _, err := c.Get(ctx, "k"); !errors.Is(err, ctx.Err()) || err == nil {
				t.Errorf("call %d: %v", n, err)
			}
		})
	}
	calls.Wait()
	release()
	synctest.Wait()
	checkOpenBreakers(t, c, 0, "after many canceled calls")
}

// fakeDialer connects to fake servers that reject HELLO and pass every other request, or pipeline, to serve.
func fakeDialer(serve func(request []byte, reply func(string))) dialer {
	return func(context.Context, string, string) (net.Conn, error) {
		client, node := net.Pipe()
		reply := func(text string) { _, _ = io.WriteString(node, text+"\r\n") }
		go func() {
			defer node.Close()
			for request := make([]byte, 1024); ; {
				switch n, err := node.Read(request); {
				case err != nil:
					return
				case bytes.Contains(request[:n], []byte("hello")):
					reply("-ERR unknown command")
				default:
					serve(request[:n], reply)
				}
			}
		}()
		return client, nil
	}
}

// slowDialer connects to fake servers that reply "v" after a delay. With a delay of zero, they reply only to TIME.
func slowDialer(takes time.Duration) dialer {
	return fakeDialer(func(request []byte, reply func(string)) {
		if takes > 0 || bytes.Contains(request, []byte("time")) {
			time.Sleep(takes)
			reply("$1\r\nv")
		}
	})
}

type dialer func(context.Context, string, string) (net.Conn, error)

// withDialer runs f in fake time, with a plain client that uses d.
func withDialer(t *testing.T, d dialer, budget time.Duration, f func(*testing.T, *transport.Client)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		rdb := redis.NewClient(&redis.Options{
			Addr: "127.0.0.1:1", Dialer: d, DialerRetries: 1, PoolSize: 100, DisableIdentity: true,
			MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled},
		})
		c := transport.New(rdb, budget)
		f(t, c)
		if left := c.Close(time.Minute); left != 0 {
			t.Errorf("%d round trips are still running", left)
		}
		rdb.Close()
		time.Sleep(time.Minute) // lets the connections close
	})
}

func TestBreaker_CountsFailedDirectReads(t *testing.T) {
	refuse := func(context.Context, string, string) (net.Conn, error) {
		return nil, &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
	}
	withDialer(t, refuse, ample, func(t *testing.T, c *transport.Client) {
		for range 5 {
			checkOpenBreakers(t, c, 0, "too early")
			if err := get(c); transport.Classify(err) != transport.Transport {
				t.Error(err)
			}
		}
		checkOpenBreakers(t, c, 1, "after five")
		if n := c.Trips(); n != 5 || c.Busy() != 0 {
			t.Errorf("%d round trips, want 5 direct ones", n)
		}
	})
}

// TestBreaker_IgnoresDirectTimeout checks that the timeout of a direct read is not a failure. Only the outcome
// of the following attempt counts.
func TestBreaker_IgnoresDirectTimeout(t *testing.T) {
	const budget = 200 * time.Millisecond
	read := func(t *testing.T, c *transport.Client, class transport.Class, times int) {
		t.Helper()
		for range times {
			_, err := c.Get(context.Background(), "k")
			if got := transport.Classify(err); got != class {
				t.Errorf("%v, want %v", err, class)
			}
		}
	}
	withDialer(t, slowDialer(30*time.Millisecond), budget, func(t *testing.T, c *transport.Client) {
		read(t, c, transport.OK, 100)
		checkOpenBreakers(t, c, 0, "a slow Redis")
		if n := c.Trips(); n > 110 {
			t.Errorf("100 reads of a distant Redis made %d round trips", n)
		}
	})
	withDialer(t, slowDialer(0), budget, func(t *testing.T, c *transport.Client) {
		read(t, c, transport.Timeout, 4)
		checkOpenBreakers(t, c, 0, "after four reads without an answer")
		read(t, c, transport.Timeout, 1)
		time.Sleep(20 * time.Millisecond) // after a direct attempt, the round trip that counts ends after its call
		checkOpenBreakers(t, c, 1, "after five")
	})
}

// TestDirect_UncancelableReadIsSentOnce checks that a read whose context cannot be canceled is sent directly
// and only once, and waits no longer than the budget.
func TestDirect_UncancelableReadIsSentOnce(t *testing.T) {
	const budget = 200 * time.Millisecond
	for takes, class := range map[time.Duration]transport.Class{0: transport.Timeout, 15 * time.Millisecond: transport.OK} {
		withDialer(t, slowDialer(takes), budget, func(t *testing.T, c *transport.Client) {
			time.Sleep(budget) // lets the client connect
			began := time.Now()
			ended := make(chan error, 1)
			go func() { ended <- c.Do(context.Background(), transport.NewCommand(context.Background(), "get", "k")) }()
			synctest.Wait()
			if n := c.Busy(); n != 0 {
				t.Errorf("%d workers are busy", n)
			}
			if err := <-ended; transport.Classify(err) != class {
				t.Errorf("%v, want %v", err, class)
			}
			if took := time.Since(began); took != cmp.Or(takes, budget) {
				t.Errorf("it took %v", took)
			}
			if n := c.Trips(); n != 1 {
				t.Errorf("%d round trips", n)
			}
		})
	}
}

func TestClose_DuringCheck(t *testing.T) {
	withFakeServer(t, func(t *testing.T, c *transport.Client, p *fakeServer) {
		fail(t, c, p, get, 5)
		release := p.hang()
		time.Sleep(time.Second + 1)
		if left := c.Close(time.Millisecond); left == 0 {
			t.Error("Close returned 0 while a check is running")
		}
		release()
		if left := c.Close(time.Second); left != 0 {
			t.Errorf("%d calls are still running", left)
		}
		time.Sleep(time.Second + 1)
		before, _ := p.trips()
		_ = get(c)
		if after, _ := p.trips(); after != before {
			t.Error("a closed client sent a check")
		}
	})
	for range 100 { // Close races with calls and a check
		withFakeServer(t, func(t *testing.T, c *transport.Client, p *fakeServer) {
			fail(t, c, p, get, 5)
			time.Sleep(time.Second + 1)
			var calls sync.WaitGroup
			for range 4 {
				calls.Go(func() {
					if _, err := c.Get(context.Background(), "k"); err == nil {
						t.Error("no error")
					}
				})
			}
			if left := c.Close(time.Second); left != 0 {
				t.Errorf("%d calls are still running", left)
			}
			calls.Wait()
		})
	}
}

// TestBreaker_OpensBeforeCallerReturns checks that the next call of a caller that received the fifth failure
// is rejected.
func TestBreaker_OpensBeforeCallerReturns(t *testing.T) {
	p := new(fakeServer)
	p.replyWith(io.EOF)
	rdb := redis.NewClient(&redis.Options{Addr: "127.0.0.1:1"})
	defer rdb.Close()
	rdb.AddHook(p)
	late := 0
	for range 1000 {
		c := transport.New(struct{ redis.UniversalClient }{rdb}, ample)
		for range 5 {
			_, _ = c.Get(context.Background(), "k")
		}
		if _, err := c.Get(context.Background(), "k"); !errors.Is(err, transport.ErrBreakerOpen) {
			late++
		}
		c.Close(ample)
	}
	if late > 0 {
		t.Errorf("%d of 1000 calls were sent after five failures", late)
	}
}
