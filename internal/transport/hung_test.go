package transport_test

import (
	"context"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/transport"
)

// hung is a hook that blocks all commands until it is closed.
type hung chan struct{}

func (hung) DialHook(next redis.DialHook) redis.DialHook { return next }

func (h hung) ProcessHook(redis.ProcessHook) redis.ProcessHook {
	return func(context.Context, redis.Cmder) error { <-h; return net.ErrClosed }
}

func (h hung) ProcessPipelineHook(redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(context.Context, []redis.Cmder) error { <-h; return net.ErrClosed }
}

// newHung returns a wrapped client whose commands block.
func newHung() (redis.UniversalClient, hung) {
	h := make(hung)
	rdb := redis.NewClient(&redis.Options{Addr: "127.0.0.1:1"})
	rdb.AddHook(h)
	return struct{ redis.UniversalClient }{rdb}, h
}

// TestBudget_IsExact checks that a call ends exactly at its budget, whether it is in a hung round trip or
// queued behind one, and also after Close.
func TestBudget_IsExact(t *testing.T) {
	for _, budget := range []time.Duration{time.Millisecond, 20 * time.Millisecond, 100 * time.Millisecond, 7 * time.Second} {
		for _, closing := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				rdb, h := newHung()
				c := transport.New(rdb, budget)
				var calls sync.WaitGroup
				for n := range 40 {
					calls.Go(func() {
						time.Sleep(time.Duration(n) * budget / 20) // the last calls start after the first have ended
						began := time.Now()
						err := c.DoIgnoringBreaker(context.Background(), transport.NewCommand(context.Background(), "get", "k")) // the breaker opens meanwhile
						closed := closing && time.Since(began) == 0
						if took := time.Since(began); !closed && (took != budget || transport.Classify(err) != transport.Timeout) {
							t.Errorf("budget %v: call %d took %v: %v", budget, n, took, err)
						}
					})
				}
				if closing {
					time.Sleep(budget / 2)
					if left := c.Close(0); left == 0 {
						t.Error("Close returned 0 while round trips hang")
					}
				}
				calls.Wait()
				close(h)
				if left := c.Close(time.Second); left != 0 {
					t.Errorf("%d calls are still running", left)
				}
				rdb.Close()
			})
		}
	}
}

// TestBudget_UnsentCallReportsNoEffect checks that a call is not sent while all round trips hang, and that its
// error says so.
func TestBudget_UnsentCallReportsNoEffect(t *testing.T) {
	withFakeServer(t, func(t *testing.T, c *transport.Client, p *fakeServer) {
		release := p.hang()
		var calls sync.WaitGroup
		errs := make([]error, 30)
		for i := range errs {
			calls.Go(func() { errs[i] = sendDelete(c) })
			time.Sleep(time.Second)
		}
		calls.Wait()
		if n := p.count("[del "); n != 16 {
			t.Errorf("%d round trips, want 16", n)
		}
		for i, err := range errs {
			if transport.Classify(err) != transport.Timeout || transport.Unknown(err) != (i < 16) {
				t.Errorf("call %d: %v", i, err)
			}
		}
		release()
	})
}
