package transport_test

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/transport"
)

const (
	burstBudget = 100 * time.Millisecond
	burstTrip   = 40 * time.Millisecond
)

// slowServer is a hook that answers each round trip after burstTrip, unless lose selects it. It then times out.
type slowServer struct {
	lose  func(trip int64) bool
	trips atomic.Int64
	lag   time.Duration // of the client's first timer
	query time.Duration // added to the round trips of length queries
	late  time.Duration // after which every tenth call is made
}

func (*slowServer) DialHook(next redis.DialHook) redis.DialHook { return next }

func (s *slowServer) ProcessHook(redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error { return s.answer(ctx, cmd) }
}

func (s *slowServer) ProcessPipelineHook(redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error { return s.answer(ctx, cmds...) }
}

func (s *slowServer) answer(ctx context.Context, cmds ...redis.Cmder) (err error) {
	if cmds[0].Name() == "strlen" && s.query > 0 {
		time.Sleep(s.query)
	} else if s.lose != nil && s.lose(s.trips.Add(1)) {
		<-ctx.Done()
		err = ctx.Err()
	} else {
		time.Sleep(burstTrip)
	}
	for _, cmd := range cmds {
		if cmd.SetErr(err); err == nil && cmd.Name() == "strlen" {
			cmd.(interface{ SetVal(any) }).SetVal(int64(1))
		} else if err == nil {
			cmd.(interface{ SetVal(any) }).SetVal("v")
		}
	}
	return err
}

// burstResult describes a burst: when each call succeeded or failed, in order.
type burstResult struct {
	succeeded, failed []time.Duration
	openBreakers      int
}

// burst makes concurrent calls of keys reads each, in fake time.
func burst(t *testing.T, s *slowServer, absorb bool, calls, keys int) (r burstResult) {
	synctest.Test(t, func(t *testing.T) {
		rdb := redis.NewClient(&redis.Options{Addr: "127.0.0.1:1"})
		rdb.AddHook(s)
		defer rdb.Close()
		c := transport.New(struct{ redis.UniversalClient }{rdb}, burstBudget)
		defer c.Close(time.Minute)
		if absorb {
			c.AbsorbBursts()
		}
		var mu sync.Mutex
		var wg sync.WaitGroup
		began, names := time.Now(), slices.Repeat([]string{"k"}, keys)
		for i := range calls {
			wg.Go(func() {
				if i%10 == 0 {
					time.Sleep(s.late)
				}
				reads := make([]transport.Read, keys)
				err := c.GetMany(context.Background(), names, 0, reads)
				mu.Lock()
				defer mu.Unlock()
				if err == nil && reads[keys-1] == (transport.Read{Value: "v"}) {
					r.succeeded = append(r.succeeded, time.Since(began))
				} else {
					r.failed = append(r.failed, time.Since(began))
				}
			})
		}
		synctest.Wait()
		c.DelayTimer(s.lag)
		wg.Wait()
		synctest.Sleep(burstBudget) // the round trips that outlast their calls
		r.openBreakers = c.OpenBreakers()
	})
	return r
}

func TestBacklog_WaitsWhileTheNodeReplies(t *testing.T) {
	if r := burst(t, new(slowServer), true, 500, 100); len(r.failed) > 0 || slices.Max(r.succeeded) < 2*burstBudget {
		t.Errorf("%d calls failed, and the last success took %v; want none, and several budgets", len(r.failed), slices.Max(r.succeeded))
	}
}

// Locks and rate limits must keep their budgets.
func TestBacklog_KeepsTheBudgetByDefault(t *testing.T) {
	if r := burst(t, new(slowServer), false, 500, 100); len(r.failed) == 0 || slices.Max(r.failed) != burstBudget {
		t.Errorf("calls failed after %v, want some after one budget", slices.Compact(r.failed))
	}
}

func TestBacklog_FailsOneBudgetAfterTheLastReply(t *testing.T) {
	r := burst(t, &slowServer{lose: func(trip int64) bool { return trip > 40 }}, true, 500, 100)
	if want := slices.Max(r.succeeded) + burstBudget; len(r.failed) == 0 || slices.Max(r.failed) != want || r.openBreakers != 1 {
		t.Errorf("calls failed after %v with %d open breakers; want the last after %v, and one", slices.Compact(r.failed), r.openBreakers, want)
	}
}

func TestBacklog_DoesNotHideAStoppedNode(t *testing.T) {
	r := burst(t, &slowServer{lose: func(int64) bool { return true }}, true, 500, 100)
	if took := slices.Compact(r.failed); len(r.succeeded) > 0 || !slices.Equal(took, []time.Duration{burstBudget}) || r.openBreakers != 1 {
		t.Errorf("calls failed after %v with %d open breakers; want one budget, and one", took, r.openBreakers)
	}
}

func TestBacklog_ResendsTheReadsOfALostRoundTrip(t *testing.T) {
	r := burst(t, &slowServer{lose: func(trip int64) bool { return trip >= 10 && trip < 16 }}, true, 500, 100)
	if len(r.failed) > 0 || r.openBreakers != 0 {
		t.Errorf("%d calls failed with %d open breakers, although other connections worked", len(r.failed), r.openBreakers)
	}
}

// Timeouts say nothing about the node while the process is too busy to read replies.
func TestBacklog_AllowsForABusyProcess(t *testing.T) {
	start := sync.OnceValue(time.Now)
	r := burst(t, &slowServer{lose: func(int64) bool { return time.Since(start()) < burstBudget }, lag: burstBudget}, true, 100, 100)
	if len(r.failed) > 0 || r.openBreakers != 0 {
		t.Errorf("%d calls failed with %d open breakers, want none", len(r.failed), r.openBreakers)
	}
}

// The first reads of a cache all include its epoch key, so after one timeout they all wait for a length query.
func TestBacklog_AlsoExtendsTheWaitForALengthQuery(t *testing.T) {
	s := &slowServer{lose: func(trip int64) bool { return trip == 1 }, query: 3 * burstBudget, late: burstBudget + burstTrip}
	if r := burst(t, s, true, 1500, 100); len(r.failed) > 0 || r.openBreakers != 0 {
		t.Errorf("%d calls failed with %d open breakers, want none", len(r.failed), r.openBreakers)
	}
}

func TestBacklog_WaitIsLimited(t *testing.T) {
	const limit = 50 * burstBudget
	r := burst(t, new(slowServer), true, 2500, 251) // two calls do not fit into a round trip
	if took := slices.Compact(r.failed); !slices.Equal(took, []time.Duration{limit}) {
		t.Errorf("calls failed after %v, want %v", took, limit)
	}
}
