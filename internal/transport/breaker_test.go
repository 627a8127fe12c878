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

// fail makes trips that fail, which is told by none of them being refused.
func fail(t *testing.T, c *transport.Client, p *puppet, way func(*transport.Client) error, times int) {
	t.Helper()
	p.say(io.EOF)
	for n := range times {
		if err := way(c); err == nil || errors.Is(err, transport.ErrBreakerOpen) {
			t.Errorf("failure %d of %d: %v", n+1, times, err)
		}
	}
}

func breakersOpen(t *testing.T, c *transport.Client, want int, when string) {
	t.Helper()
	if got := c.OpenBreakers(); got != want {
		t.Errorf("%s: %d breakers are open, want %d", when, got, want)
	}
}

// refused checks that nothing is sent, whichever way is taken, and that nobody waits to hear it.
func refused(t *testing.T, c *transport.Client, p *puppet) {
	t.Helper()
	before, _ := p.trips()
	for name, way := range ways {
		began := time.Now()
		if err := way(c); !errors.Is(err, transport.ErrBreakerOpen) || time.Since(began) != 0 {
			t.Errorf("%s: %v after %v", name, err, time.Since(began))
		}
	}
	if after, last := p.trips(); after != before {
		t.Errorf("%d trips were made, the last with %s", after-before, last)
	}
}

func TestBreaker_OpensAfterFiveConsecutiveFailures(t *testing.T) {
	for name, way := range ways {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, c *transport.Client, p *puppet) {
				for range 3 {
					fail(t, c, p, way, 4)
					p.say(nil)
					if err := way(c); err != nil {
						t.Error(err)
					}
				}
				fail(t, c, p, way, 4)
				breakersOpen(t, c, 0, "after four failures")
				fail(t, c, p, way, 1)
				breakersOpen(t, c, 1, "after five")
				refused(t, c, p)
			})
		})
	}
}

func TestBreaker_NeverBlocksInsist(t *testing.T) {
	play(t, func(t *testing.T, c *transport.Client, p *puppet) {
		fail(t, c, p, insist, 5)
		breakersOpen(t, c, 1, "after five")
		for n := range 20 {
			before, _ := p.trips()
			if err := insist(c); !errors.Is(err, io.EOF) {
				t.Error(err)
			}
			if after, _ := p.trips(); after != before+1 {
				t.Errorf("time %d: %d trips", n, after-before)
			}
			breakersOpen(t, c, 1, "with an DoIgnoringBreaker that failed")
			time.Sleep(300 * time.Millisecond) // before and after it is time to try Redis again
		}
		p.say(nil)
		if err := insist(c); err != nil {
			t.Error(err)
		}
	})
}

// TestBreaker_ProbesOncePerSecond checks that an open breaker probes at the same rate with or without calls,
// and that no call waits for a probe.
func TestBreaker_ProbesOncePerSecond(t *testing.T) {
	play(t, func(t *testing.T, c *transport.Client, p *puppet) {
		fail(t, c, p, do, 5)
		recovered := c.Recovered()
		probes := func(within time.Duration, want int) {
			t.Helper()
			before, _ := p.trips()
			time.Sleep(within)
			synctest.Wait()
			if after, last := p.trips(); after != before+want || want > 0 && last != "1 [getrange k 0 0]" {
				t.Errorf("%d probes in %v, want %d; the last was %s", after-before, within, want, last)
			}
			refused(t, c, p)
		}
		probes(time.Second-1, 0)
		probes(1, 1)
		probes(time.Minute, 60)
		release := p.hang()
		probes(time.Second, 1)
		p.wake()
		probes(2*time.Second-1, 0) // the budget of the probe that hangs
		probes(1, 1)
		release()
		p.say(nil)
		began := time.Now()
		if <-recovered; time.Since(began) != time.Second {
			t.Errorf("recovered after %v", time.Since(began))
		}
		for name, way := range ways {
			if err := way(c); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}
		before, _ := p.trips()
		time.Sleep(time.Hour)
		if after, _ := p.trips(); after != before {
			t.Errorf("a closed breaker sent %d probes", after-before)
		}
	})
}

// reply is what Redis answers when it refuses.
type reply string

func (r reply) Error() string { return string(r) }
func (reply) RedisError()     {}

// What a trip can say of Redis.
const (
	failing = "failing"
	well    = "well"
	nothing = "nothing"
)

func TestBreaker_ClassifiesErrors(t *testing.T) {
	for err, says := range map[error]string{
		reply("LOADING Redis is loading the dataset in memory"):                                         failing,
		reply("BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE."): failing,
		reply("CLUSTERDOWN The cluster is down"):                                                        failing,
		reply("MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'."):       failing,
		reply("ERR max number of clients reached"):                                                      failing,
		reply("NOAUTH Authentication required."):                                                        failing,
		reply("WRONGPASS invalid username-password pair or user is disabled."):                          failing,
		redis.ErrPoolTimeout:      failing,
		redis.ErrPoolExhausted:    failing,
		io.EOF:                    failing,
		io.ErrUnexpectedEOF:       failing,
		os.ErrDeadlineExceeded:    failing, // a read's
		context.DeadlineExceeded:  failing, // the budget's
		errors.New("a new thing"): failing,
		&net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}: failing,
		redis.Nil: well,
		reply("WRONGTYPE Operation against a key holding the wrong kind of value"):   well,
		reply("OOM command not allowed when used memory > 'maxmemory'."):             well,
		reply("NOPERM User plain has no permissions to run the 'get' command"):       well,
		reply("READONLY You can't write against a read only replica."):               well,
		reply("NOREPLICAS Not enough good replicas to write."):                       well,
		reply("TRYAGAIN Multiple keys request during rehashing of slot"):             well,
		reply("CLUSTERDOWN Hash slot not served"):                                    well,
		reply("MOVED 1 127.0.0.1:1"):                                                 well,
		reply("BUSYGROUP Consumer Group name already exists"):                        well,
		reply("MISCONF Redis is configured to save RDB snapshots, but it is unable"): well,
		redis.ErrClosed: nothing,
	} {
		for name, way := range ways {
			t.Run(strings.Fields(err.Error())[0]+"/"+name, func(t *testing.T) {
				play(t, func(t *testing.T, c *transport.Client, p *puppet) {
					for range 10 {
						p.say(err)
						if got := way(c); got == nil {
							t.Fatal("no error")
						}
					}
					if says == failing {
						breakersOpen(t, c, 1, err.Error())
						return
					}
					breakersOpen(t, c, 0, err.Error())
					fail(t, c, p, way, 4)
					p.say(err)
					_ = way(c) // an answer begins the count anew, what says nothing leaves it
					fail(t, c, p, way, 1)
					breakersOpen(t, c, map[string]int{well: 0, nothing: 1}[says], "four failures, "+err.Error()+", a failure")
				})
			})
		}
	}
}

func TestBreaker_CountsOneFailedReplyInPipeline(t *testing.T) {
	play(t, func(t *testing.T, c *transport.Client, p *puppet) {
		p.say(reply("LOADING Redis is loading the dataset in memory"))
		p.last = true
		for range 5 {
			breakersOpen(t, c, 0, "too early")
			if err := do(c); err != nil {
				t.Errorf("the first of two commands: %v", err)
			}
		}
		breakersOpen(t, c, 1, "after five trips whose last command met LOADING")
	})
}

func TestBreaker_IsSharedPerClient(t *testing.T) {
	play(t, func(t *testing.T, c *transport.Client, p *puppet) {
		other := c.With(time.Second)
		defer other.Close(time.Minute)
		fail(t, c, p, get, 3)
		fail(t, other, p, get, 2)
		breakersOpen(t, c, 1, "after three failures of one and two of the other")
		refused(t, c, p)
		refused(t, other, p)
		p.say(nil)
		<-c.Recovered()
		if err := errors.Join(get(c), get(other)); err != nil {
			t.Errorf("after a probe: %v", err)
		}
	})
}

// TestBreaker_IgnoresEarlierRoundTrip checks that a round trip does not count if it began before the breaker
// opened and closed again.
func TestBreaker_IgnoresEarlierRoundTrip(t *testing.T) {
	play(t, func(t *testing.T, c *transport.Client, p *puppet) {
		p.say(io.EOF)
		release := p.hang()
		var late sync.WaitGroup
		late.Go(func() { _ = insisting(c) })
		synctest.Wait()
		p.wake()
		fail(t, c, p, get, 5)
		p.say(nil)
		<-c.Recovered()
		breakersOpen(t, c, 0, "after a probe")
		fail(t, c, p, get, 4)
		release()
		late.Wait()
		synctest.Wait()
		breakersOpen(t, c, 0, "after four failures and one from before")
		fail(t, c, p, get, 1)
		breakersOpen(t, c, 1, "after five")
	})
}
