package transport_test

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/transport"
)

// fail makes calls that must be sent and must fail.
func fail(t *testing.T, c *transport.Client, p *fakeServer, method func(*transport.Client) error, times int) {
	t.Helper()
	p.replyWith(io.EOF)
	for n := range times {
		if err := method(c); err == nil || errors.Is(err, transport.ErrBreakerOpen) {
			t.Errorf("failure %d of %d: %v", n+1, times, err)
		}
	}
}

func checkOpenBreakers(t *testing.T, c *transport.Client, want int, when string) {
	t.Helper()
	if got := c.OpenBreakers(); got != want {
		t.Errorf("%s: %d breakers are open, want %d", when, got, want)
	}
}

// checkRejected checks that every method fails immediately without sending anything.
func checkRejected(t *testing.T, c *transport.Client, p *fakeServer) {
	t.Helper()
	before, _ := p.trips()
	for name, method := range methods {
		began := time.Now()
		if err := method(c); !errors.Is(err, transport.ErrBreakerOpen) || time.Since(began) != 0 {
			t.Errorf("%s: %v after %v", name, err, time.Since(began))
		}
	}
	if after, last := p.trips(); after != before {
		t.Errorf("%d round trips were made, the last with %s", after-before, last)
	}
}

func TestBreaker_OpensAfterFiveConsecutiveFailures(t *testing.T) {
	for name, method := range methods {
		t.Run(name, func(t *testing.T) {
			withFakeServer(t, func(t *testing.T, c *transport.Client, p *fakeServer) {
				for range 3 {
					fail(t, c, p, method, 4)
					p.replyWith(nil)
					if err := method(c); err != nil {
						t.Error(err)
					}
				}
				fail(t, c, p, method, 4)
				checkOpenBreakers(t, c, 0, "after four failures")
				fail(t, c, p, method, 1)
				checkOpenBreakers(t, c, 1, "after five")
				checkRejected(t, c, p)
			})
		})
	}
}

func TestBreaker_DoesNotAffectDoIgnoringBreaker(t *testing.T) {
	withFakeServer(t, func(t *testing.T, c *transport.Client, p *fakeServer) {
		fail(t, c, p, deleteKey, 5)
		checkOpenBreakers(t, c, 1, "after five")
		for n := range 20 {
			before := p.count("[del ")
			if err := deleteKey(c); !errors.Is(err, io.EOF) {
				t.Error(err)
			}
			if after := p.count("[del "); after != before+1 {
				t.Errorf("call %d: %d round trips", n, after-before)
			}
			checkOpenBreakers(t, c, 1, "after a failed DoIgnoringBreaker")
			time.Sleep(300 * time.Millisecond) // covers the times before and after a check
		}
		p.replyWith(nil)
		if err := deleteKey(c); err != nil {
			t.Error(err)
		}
	})
}

// TestBreaker_ChecksOncePerSecond tests that an open breaker makes its health checks at the same rate with or
// without calls, and that no call waits for one.
func TestBreaker_ChecksOncePerSecond(t *testing.T) {
	withFakeServer(t, func(t *testing.T, c *transport.Client, p *fakeServer) {
		fail(t, c, p, do, 5)
		recovered := c.Recovered()
		checks := func(within time.Duration, want int) {
			t.Helper()
			before, _ := p.trips()
			synctest.Sleep(within)
			if after, last := p.trips(); after != before+want || want > 0 && last != "1 [getrange k 0 0]" {
				t.Errorf("%d checks in %v, want %d; the last was %s", after-before, within, want, last)
			}
			checkRejected(t, c, p)
		}
		checks(time.Second-1, 0)
		checks(1, 1)
		checks(time.Minute, 60)
		release := p.hang()
		checks(time.Second, 1)
		p.stopHanging()
		checks(2*time.Second-1, 0) // the budget of the check that hangs
		checks(1, 1)
		release()
		p.replyWith(nil)
		began := time.Now()
		if <-recovered; time.Since(began) != time.Second {
			t.Errorf("recovered after %v", time.Since(began))
		}
		for name, method := range methods {
			if err := method(c); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}
		before, _ := p.trips()
		time.Sleep(time.Hour)
		if after, _ := p.trips(); after != before {
			t.Errorf("a closed breaker sent %d checks", after-before)
		}
	})
}

// reply is an error reply from Redis.
type reply string

func (r reply) Error() string { return string(r) }
func (reply) RedisError()     {}

// The conclusions that a breaker can draw from a round trip.
const (
	failing      = "failing"
	healthy      = "healthy"
	inconclusive = "inconclusive"
)

func TestBreaker_ClassifiesErrors(t *testing.T) {
	for err, conclusion := range map[error]string{
		reply("LOADING Redis is loading the dataset in memory"):                                         failing,
		reply("BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE."): failing,
		reply("CLUSTERDOWN The cluster is down"):                                                        failing,
		reply("MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'."):       failing,
		reply("ERR max number of clients reached"):                                                      failing,
		reply("NOAUTH Authentication required."):                                                        failing,
		reply("WRONGPASS invalid username-password pair or user is disabled."):                          failing,
		redis.ErrPoolTimeout:       failing,
		redis.ErrPoolExhausted:     failing,
		io.EOF:                     failing,
		io.ErrUnexpectedEOF:        failing,
		os.ErrDeadlineExceeded:     failing, // from a socket
		context.DeadlineExceeded:   failing, // from the budget
		errors.New("unrecognized"): failing,
		&net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}: failing,
		redis.Nil: healthy,
		reply("WRONGTYPE Operation against a key holding the wrong kind of value"):   healthy,
		reply("OOM command not allowed when used memory > 'maxmemory'."):             healthy,
		reply("NOPERM User plain has no permissions to run the 'get' command"):       healthy,
		reply("READONLY You can't write against a read only replica."):               healthy,
		reply("NOREPLICAS Not enough good replicas to write."):                       healthy,
		reply("TRYAGAIN Multiple keys request during rehashing of slot"):             healthy,
		reply("CLUSTERDOWN Hash slot not served"):                                    healthy,
		reply("MOVED 1 127.0.0.1:1"):                                                 healthy,
		reply("BUSYGROUP Consumer Group name already exists"):                        healthy,
		reply("MISCONF Redis is configured to save RDB snapshots, but it is unable"): healthy,
		redis.ErrClosed: inconclusive,
	} {
		for name, method := range methods {
			t.Run(strings.Fields(err.Error())[0]+"/"+name, func(t *testing.T) {
				withFakeServer(t, func(t *testing.T, c *transport.Client, p *fakeServer) {
					for range 10 {
						p.replyWith(err)
						if got := method(c); got == nil {
							t.Fatal("no error")
						}
					}
					if conclusion == failing {
						checkOpenBreakers(t, c, 1, err.Error())
						return
					}
					checkOpenBreakers(t, c, 0, err.Error())
					fail(t, c, p, method, 4)
					p.replyWith(err)
					_ = method(c) // a reply resets the count, and an inconclusive error does not
					fail(t, c, p, method, 1)
					checkOpenBreakers(t, c, map[string]int{healthy: 0, inconclusive: 1}[conclusion], "four failures, "+err.Error()+", a failure")
				})
			})
		}
	}
}

func TestBreaker_CountsOneFailedReplyInPipeline(t *testing.T) {
	withFakeServer(t, func(t *testing.T, c *transport.Client, p *fakeServer) {
		p.replyWith(reply("LOADING Redis is loading the dataset in memory"))
		p.last = true
		for range 5 {
			checkOpenBreakers(t, c, 0, "too early")
			if err := do(c); err != nil {
				t.Errorf("the first of two commands: %v", err)
			}
		}
		checkOpenBreakers(t, c, 1, "after five round trips whose last command failed with LOADING")
	})
}

func TestBreaker_IsSharedPerClient(t *testing.T) {
	withFakeServer(t, func(t *testing.T, c *transport.Client, p *fakeServer) {
		other := c.With(time.Second)
		defer other.Close(time.Minute)
		fail(t, c, p, get, 3)
		fail(t, other, p, get, 2)
		checkOpenBreakers(t, c, 1, "after three failures of one and two of the other")
		checkRejected(t, c, p)
		checkRejected(t, other, p)
		p.replyWith(nil)
		<-c.Recovered()
		if err := errors.Join(get(c), get(other)); err != nil {
			t.Errorf("after a check: %v", err)
		}
	})
}

// TestBreaker_IgnoresEarlierRoundTrip checks that a round trip does not count if it began before the breaker
// opened and closed again.
func TestBreaker_IgnoresEarlierRoundTrip(t *testing.T) {
	withFakeServer(t, func(t *testing.T, c *transport.Client, p *fakeServer) {
		p.replyWith(io.EOF)
		release := p.hang()
		var late sync.WaitGroup
		late.Go(func() { _ = sendDelete(c) })
		synctest.Wait()
		p.stopHanging()
		fail(t, c, p, get, 5)
		p.replyWith(nil)
		<-c.Recovered()
		checkOpenBreakers(t, c, 0, "after a check")
		fail(t, c, p, get, 4)
		release()
		late.Wait()
		synctest.Wait()
		checkOpenBreakers(t, c, 0, "after four failures and one from before the breaker closed")
		fail(t, c, p, get, 1)
		checkOpenBreakers(t, c, 1, "after five")
	})
}
