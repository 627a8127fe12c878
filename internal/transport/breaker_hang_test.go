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
	for name, way := range ways {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, c *transport.Client, p *puppet) {
				defer p.hang()()
				for n := range 5 {
					breakersOpen(t, c, 0, "too early")
					began := time.Now()
					if err := way(c); transport.Classify(err) != transport.Timeout {
						t.Errorf("call %d: %v after %v", n, err, time.Since(began))
					}
					time.Sleep(time.Second) // the trips that follow one that hangs begin late
					synctest.Wait()
				}
				breakersOpen(t, c, 1, "after five trips that hang")
			})
		})
	}
}

// TestBreaker_ProbesAgainAfterHungProbe checks that probing continues after a probe hangs, including one that
// waited for a worker and that go-redis never returns.
func TestBreaker_ProbesAgainAfterHungProbe(t *testing.T) {
	play(t, func(t *testing.T, c *transport.Client, p *puppet) {
		release := p.hang()
		defer release()
		var hung sync.WaitGroup
		for range 2 { // as many as need not wait
			hung.Go(func() { _ = insisting(c) })
			synctest.Wait()
		}
		hung.Wait()
		p.wake()
		fail(t, c, p, insist, 5)
		defer p.hang()()
		time.Sleep(time.Second + 1)
		before, _ := p.trips()
		for range 29 { // not longer than its budget and the second after it
			_ = get(c)
			time.Sleep(100 * time.Millisecond)
		}
		if after, _ := p.trips(); after != before+1 {
			t.Errorf("%d probes", after-before)
		}
		p.wake()
		p.say(nil)
		time.Sleep(2 * time.Second)
		_ = get(c) // probes again
		time.Sleep(time.Second)
		if err := get(c); err != nil {
			t.Errorf("after Redis has come back: %v", err)
		}
	})
}

// TestBreaker_IgnoresCanceledCallers checks that the breaker stays closed when many callers leave before a
// slow Redis replies.
func TestBreaker_IgnoresCanceledCallers(t *testing.T) {
	play(t, func(t *testing.T, c *transport.Client, p *puppet) { leave(t, c, p.hang()) })
	synctest.Test(t, func(t *testing.T) { // a cluster that is not known yet
		p := new(puppet)
		rdb := redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{"127.0.0.1:1"}})
		rdb.AddHook(p)
		defer rdb.Close()
		c := transport.New(rdb, 2*time.Second)
		p.say(io.EOF)
		leave(t, c, p.hang())
		fail(t, c, p, get, 5)
		breakersOpen(t, c, 1, "after five failures of a cluster that is not known")
		refused(t, c, p)
		fail(t, c, p, insist, 5)
		if left := c.Close(time.Minute); left != 0 {
			t.Errorf("%d trips are still under way", left)
		}
		time.Sleep(time.Minute) // until the client has given up its dials
	})
}

func leave(t *testing.T, c *transport.Client, release func()) {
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
	breakersOpen(t, c, 0, "after the ends of many callers")
}

// slow is a dialer of nodes that answer each command with "v" after a while, or TIME alone, and at once,
// if that is zero.
func slow(takes time.Duration) dialer {
	return func(context.Context, string, string) (net.Conn, error) {
		client, node := net.Pipe()
		go func() {
			defer node.Close()
			for command := make([]byte, 1024); ; {
				n, err := node.Read(command)
				switch {
				case err != nil:
					return
				case bytes.Contains(command[:n], []byte("hello")):
					_, _ = io.WriteString(node, "-ERR unknown command\r\n")
				case takes == 0 && bytes.Contains(command[:n], []byte("time")):
					_, _ = io.WriteString(node, "$1\r\nv\r\n")
				case takes > 0:
					time.Sleep(takes)
					_, _ = io.WriteString(node, "$1\r\nv\r\n")
				}
			}
		}()
		return client, nil
	}
}

type dialer func(context.Context, string, string) (net.Conn, error)

// dial runs a test in fake time, with a client of which clones can be made.
func dial(t *testing.T, d dialer, budget time.Duration, f func(*testing.T, *transport.Client)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		rdb := redis.NewClient(&redis.Options{
			Addr: "127.0.0.1:1", Dialer: d, DialerRetries: 1, PoolSize: 100, DisableIdentity: true,
			MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled},
		})
		c := transport.New(rdb, budget)
		f(t, c)
		if left := c.Close(time.Minute); left != 0 {
			t.Errorf("%d trips are still under way", left)
		}
		rdb.Close()
		time.Sleep(time.Minute) // until its connections are gone
	})
}

func TestBreaker_CountsFailedDirectReads(t *testing.T) {
	refuse := func(context.Context, string, string) (net.Conn, error) {
		return nil, &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
	}
	dial(t, refuse, ample, func(t *testing.T, c *transport.Client) {
		for range 5 {
			breakersOpen(t, c, 0, "too early")
			if err := get(c); transport.Classify(err) != transport.Transport {
				t.Error(err)
			}
		}
		breakersOpen(t, c, 1, "after five")
		if n := c.Trips(); n != 5 || c.Busy() != 0 {
			t.Errorf("%d trips, and not all directly", n)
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
	dial(t, slow(30*time.Millisecond), budget, func(t *testing.T, c *transport.Client) {
		read(t, c, transport.OK, 100)
		breakersOpen(t, c, 0, "a slow Redis")
		if n := c.Trips(); n > 110 {
			t.Errorf("100 reads of a Redis that is far away made %d trips", n)
		}
	})
	dial(t, slow(0), budget, func(t *testing.T, c *transport.Client) {
		read(t, c, transport.Timeout, 4)
		breakersOpen(t, c, 0, "after four reads without an answer")
		read(t, c, transport.Timeout, 1)
		time.Sleep(20 * time.Millisecond) // a read that was direct first began its trip later, and the trip counts
		breakersOpen(t, c, 1, "after five")
	})
}

// TestDirect_UncancelableReadIsSentOnce checks that a read whose context cannot be canceled is sent directly
// and only once, and waits no longer than the budget.
func TestDirect_UncancelableReadIsSentOnce(t *testing.T) {
	const budget = 200 * time.Millisecond
	for takes, class := range map[time.Duration]transport.Class{0: transport.Timeout, 30 * time.Millisecond: transport.OK} {
		dial(t, slow(takes), budget, func(t *testing.T, c *transport.Client) {
			time.Sleep(budget) // it has a connection by then, if there ever is one
			began := time.Now()
			ended := make(chan error, 1)
			go func() { ended <- c.Do(context.Background(), transport.NewCommand(context.Background(), "get", "k")) }()
			synctest.Wait()
			if n := c.Busy(); n != 0 {
				t.Errorf("%d workers have a trip", n)
			}
			if err := <-ended; transport.Classify(err) != class {
				t.Errorf("%v, want %v", err, class)
			}
			if took := time.Since(began); took != cmp.Or(takes, budget) {
				t.Errorf("it took %v", took)
			}
			if n := c.CallTrips(); n != 1 {
				t.Errorf("%d trips", n)
			}
		})
	}
}

func TestClose_DuringProbe(t *testing.T) {
	play(t, func(t *testing.T, c *transport.Client, p *puppet) {
		fail(t, c, p, get, 5)
		release := p.hang()
		time.Sleep(time.Second + 1)
		if left := c.Close(time.Millisecond); left == 0 {
			t.Error("Close left nothing, and a probe is under way")
		}
		release()
		if left := c.Close(time.Second); left != 0 {
			t.Errorf("%d are left", left)
		}
		time.Sleep(time.Second + 1)
		before, _ := p.trips()
		_ = get(c)
		if after, _ := p.trips(); after != before {
			t.Error("a closed collector probes")
		}
	})
	for range 100 { // at any time
		play(t, func(t *testing.T, c *transport.Client, p *puppet) {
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
				t.Errorf("%d are left", left)
			}
			calls.Wait()
		})
	}
}

// TestBreaker_OpensBeforeCallerReturns checks that the next call of a caller that received the fifth failure
// is rejected.
func TestBreaker_OpensBeforeCallerReturns(t *testing.T) {
	p := new(puppet)
	p.say(io.EOF)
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
