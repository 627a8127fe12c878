package transport_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/transport"
)

// fakeServer is a hook that answers commands as a test tells it to.
type fakeServer struct {
	mu   sync.Mutex
	err  error         // guarded by mu; the reply; nil means "v"
	last bool          // guarded by mu; only the last command of a trip gets err
	hold chan struct{} // guarded by mu; if not nil, round trips block until it is closed
	sent []string      // guarded by mu; a description of each round trip
}

func (*fakeServer) DialHook(next redis.DialHook) redis.DialHook { return next }

func (p *fakeServer) ProcessHook(redis.ProcessHook) redis.ProcessHook {
	return func(_ context.Context, cmd redis.Cmder) error { return p.answer(cmd) }
}

func (p *fakeServer) ProcessPipelineHook(redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(_ context.Context, cmds []redis.Cmder) error { return p.answer(cmds...) }
}

func (p *fakeServer) answer(cmds ...redis.Cmder) error {
	p.mu.Lock()
	err, last, hold := p.err, p.last, p.hold
	p.sent = append(p.sent, fmt.Sprint(len(cmds), cmds[0].Args()))
	p.mu.Unlock()
	if hold != nil {
		<-hold
	}
	for i, cmd := range cmds {
		if err == nil || last && i < len(cmds)-1 {
			cmd.(interface{ SetVal(any) }).SetVal("v")
		} else {
			cmd.SetErr(err)
		}
	}
	return err
}

func (p *fakeServer) replyWith(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.err = err
}

// hang blocks the round trips that start before release or stopHanging is called, until release is called.
func (p *fakeServer) hang() (release func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	hold := make(chan struct{})
	p.hold = hold
	return func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		if p.hold == hold {
			p.hold = nil
		}
		close(hold)
	}
}

func (p *fakeServer) stopHanging() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.hold = nil
}

// trips returns the number of round trips and a description of the last.
func (p *fakeServer) trips() (n int, last string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.sent), append([]string{""}, p.sent...)[len(p.sent)]
}

// count returns the number of round trips whose description contains text.
func (p *fakeServer) count(text string) int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return strings.Count(strings.Join(p.sent, "\n"), text)
}

// withFakeServer runs f in fake time, with a wrapped client and a budget of two seconds.
func withFakeServer(t *testing.T, f func(t *testing.T, c *transport.Client, p *fakeServer)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		p := new(fakeServer)
		rdb := redis.NewClient(&redis.Options{Addr: "127.0.0.1:1"})
		rdb.AddHook(p)
		defer rdb.Close()
		c := transport.New(struct{ redis.UniversalClient }{rdb}, 2*time.Second)
		f(t, c, p)
		if left := c.Close(time.Minute); left != 0 {
			t.Errorf("%d round trips are still running", left)
		}
	})
}

// methods are the calls that respect the circuit breaker. They return after it has recorded their outcome.
var methods = map[string]func(c *transport.Client) error{"Do": do, "Get": get, "GetMany": getMany}

func do(c *transport.Client) error {
	defer synctest.Wait()
	cmds := []*transport.Command{transport.NewCommand(context.Background(), "set", "k", "v"), transport.NewCommand(context.Background(), "get", "k")}
	if err := c.Do(context.Background(), cmds...); err != nil {
		return err
	}
	return cmds[0].Err()
}

func get(c *transport.Client) error {
	defer synctest.Wait()
	_, err := c.Get(context.Background(), "k")
	return err
}

func getMany(c *transport.Client) error {
	defer synctest.Wait()
	reads := make([]transport.Read, 2)
	if err := c.GetMany(context.Background(), []string{"a", "b"}, 0, reads); err != nil {
		return err
	}
	return reads[0].Err
}

func deleteKey(c *transport.Client) error {
	defer synctest.Wait()
	return sendDelete(c)
}

func sendDelete(c *transport.Client) error {
	return c.DoIgnoringBreaker(context.Background(), transport.NewCommand(context.Background(), "del", "k"))
}
