package transport_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/faketime"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/transport"
)

// fault is a failure of Redis that can be injected and healed.
type fault struct {
	name   string
	inject func(t *testing.T, s *redistest.Server, p *redistest.Proxy, rdb *redis.Client) (heal func())
	plain  bool // false if the client is wrapped
}

var faults = []fault{
	{"stopped", func(t *testing.T, s *redistest.Server, _ *redistest.Proxy, _ *redis.Client) func() {
		s.Stop(t)
		return func() { s.StartAgain(t) }
	}, true},
	{"cut", func(_ *testing.T, _ *redistest.Server, p *redistest.Proxy, _ *redis.Client) func() {
		p.Refuse(true)
		p.Cut()
		return func() { p.Refuse(false) }
	}, true},
	{"hung", hang, true},
	{"hung, wrapped", hang, false},
	{"loading", func(t *testing.T, s *redistest.Server, _ *redistest.Proxy, _ *redis.Client) func() {
		return s.Loading(t)
	}, true},
	{"busy", func(t *testing.T, s *redistest.Server, _ *redistest.Proxy, _ *redis.Client) func() {
		s.Config(t, "busy-reply-threshold", "1")
		ended := make(chan error, 1)
		endless := s.Client(t, func(o *redis.Options) { o.ReadTimeout, o.MaxRetries = -1, -1 })
		go func() { ended <- endless.Eval(context.Background(), "while true do end", nil).Err() }()
		eventually(t, "the server is busy", func() bool {
			return redis.HasErrorPrefix(s.Admin().Get(context.Background(), "k").Err(), "BUSY")
		})
		return func() { s.Admin().ScriptKill(context.Background()); <-ended }
	}, true},
	{"maxclients reached", func(t *testing.T, s *redistest.Server, p *redistest.Proxy, _ *redis.Client) func() {
		s.Config(t, "maxclients", "1")
		p.Cut()
		return func() { s.Admin().ConfigSet(context.Background(), "maxclients", "100") }
	}, true},
	{"full pool", func(t *testing.T, _ *redistest.Server, _ *redistest.Proxy, rdb *redis.Client) func() {
		eventually(t, "no connection is in use", func() bool { return rdb.PoolStats().IdleConns == rdb.PoolStats().TotalConns })
		return redistest.ExhaustPool(t, rdb)
	}, true},
}

func hang(_ *testing.T, _ *redistest.Server, p *redistest.Proxy, _ *redis.Client) func() {
	p.Freeze(redistest.ToClient)
	return p.Thaw
}

// The breaker opens after a few failed calls, sends nothing while open, and closes when Redis
// recovers.
func TestBreaker_OpensAndRecovers_Long(t *testing.T) {
	redistest.Slow(t)
	for _, f := range faults {
		t.Run(f.name, func(t *testing.T) {
			server := redistest.Start(t)
			proxy := redistest.NewProxy(t, server.Addr())
			rdb := server.Client(t, func(o *redis.Options) {
				o.Addr, o.DialerRetries, o.PoolSize, o.ReadTimeout, o.PoolTimeout = proxy.Addr(), 1, 20, ample, 100*time.Millisecond
			})
			var client redis.UniversalClient = rdb
			if !f.plain {
				client = struct{ redis.UniversalClient }{rdb}
			}
			c := open(t, client, 300*time.Millisecond)
			answered := func() bool { _, err := c.Get(context.Background(), "k"); return err == redis.Nil }
			eventually(t, "a call is answered", answered)
			heal := f.inject(t, server, proxy, rdb)
			calls := 0
			for ; c.OpenBreakers() == 0 && calls < 10; calls++ {
				if answered() {
					t.Fatal("a call to a failing Redis succeeded")
				}
			}
			if c.OpenBreakers() != 1 || calls > 6 {
				t.Errorf("%d breakers are open after %d calls", c.OpenBreakers(), calls)
			}
			trips := c.Trips()
			if _, err := c.Get(context.Background(), "k"); !errors.Is(err, transport.ErrBreakerOpen) || c.Trips() != trips {
				t.Errorf("a call with an open breaker: %v", err)
			}
			heal()
			eventually(t, "Redis has recovered", answered)
			if c.OpenBreakers() != 0 {
				t.Error("the breaker is still open after a successful call")
			}
		})
	}
}

// TestBreaker_IgnoresSlowRedis checks that the breaker stays closed when replies take longer than
// directTimeout and some callers give up.
func TestBreaker_IgnoresSlowRedis(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near := newMemoryServer(t).client()
		c := open(t, faketime.Distant(t, near, 30*time.Millisecond), ample)
		fill(t, near, "k", 1)
		for n := range 30 {
			ctx, cancel := context.WithTimeout(context.Background(), 15*time.Millisecond)
			_, err := c.Get(ctx, "k0")
			cancel()
			if !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("read %d with a short deadline: %v", n, err)
			}
			if v, err := c.Get(context.Background(), "k0"); v != "k0" || err != nil {
				t.Errorf("read %d: %q, %v", n, v, err)
			}
			checkOpenBreakers(t, c, 0, "a slow Redis")
		}
	})
}

func TestBreaker_IgnoresClosedClient(t *testing.T) {
	server := redistest.Shared(t)
	for _, plain := range []bool{true, false} {
		rdb := server.Client(t)
		var client redis.UniversalClient = rdb
		if !plain {
			client = struct{ redis.UniversalClient }{rdb}
		}
		c := open(t, client, ample)
		rdb.Close()
		for range 20 {
			if _, err := c.Get(context.Background(), "k"); !errors.Is(err, redis.ErrClosed) {
				t.Error(err)
			}
		}
		checkOpenBreakers(t, c, 0, "a closed client")
	}
}

// TestBreaker_OpensPerNode checks that the breaker of an unresponsive node opens while the other nodes remain
// in use.
func TestBreaker_OpensPerNode(t *testing.T) {
	redistest.Slow(t)
	cluster := redistest.StartCluster(t, "--cluster-require-full-coverage", "no")
	c := open(t, cluster.Client(t), time.Second)
	ctx, paused := context.Background(), cluster.Nodes()[1]
	var keys []string
	for i := range 30 {
		keys = append(keys, fmt.Sprint("k", i))
	}
	isHealthy := func(key string) bool { return cluster.NodeFor(key) != paused }
	check := func(healthy func(key string) bool) (problem string) {
		reads, cmds := make([]transport.Read, len(keys)), make([]*transport.Command, len(keys))
		for i, key := range keys {
			cmds[i] = transport.NewCommand(ctx, "get", key)
		}
		if err := errors.Join(c.GetMany(ctx, keys, 0, reads), c.Do(ctx, cmds...)); err != nil {
			return err.Error()
		}
		for i, key := range keys {
			_, alone := c.Get(ctx, key)
			for _, err := range []error{alone, reads[i].Err, cmds[i].Err()} {
				if healthy(key) && err != redis.Nil || !healthy(key) && !errors.Is(err, transport.ErrBreakerOpen) {
					problem = fmt.Sprintf("%s: %v", key, err)
				}
			}
		}
		return problem
	}
	all := func(string) bool { return true }
	eventually(t, "all nodes answer", func() bool { return check(all) == "" })
	paused.Pause(t)
	for _, key := range keys {
		if !isHealthy(key) && c.OpenBreakers() == 0 {
			_, _ = c.Get(ctx, key)
		}
	}
	checkOpenBreakers(t, c, 1, "one paused node")
	for range 3 {
		began := time.Now()
		if problem := check(isHealthy); problem != "" {
			t.Error(problem)
		}
		if took := time.Since(began); took > 900*time.Millisecond {
			t.Errorf("the healthy nodes were delayed: %v", took)
		}
		checkOpenBreakers(t, c, 1, "one paused node")
	}
	paused.Resume(t)
	cluster.AwaitOK(t)
	eventually(t, "all nodes answer again", func() bool { return check(all) == "" })
	checkOpenBreakers(t, c, 0, "all nodes are healthy")
}

// TestCluster_FollowsSlotsOfDeadNode checks that keys are found after a node's slots move to another node
// while its circuit breaker is open.
func TestCluster_FollowsSlotsOfDeadNode(t *testing.T) {
	redistest.Slow(t)
	cluster := redistest.StartCluster(t, "--cluster-require-full-coverage", "no")
	c := open(t, cluster.Client(t), 300*time.Millisecond)
	ctx, successor, dead, key := context.Background(), cluster.Nodes()[0], cluster.Nodes()[1], "k"
	for cluster.NodeFor(key) != dead {
		key += "k"
	}
	answered := func() bool { _, err := c.Get(ctx, key); return err == redis.Nil }
	eventually(t, "a call is answered", answered)
	id := dead.Admin().ClusterMyID(ctx).Val()
	dead.Kill(t)
	eventually(t, "its breaker is open", func() bool { return !answered() && c.OpenBreakers() == 1 })
	for began := time.Now(); time.Since(began) < 2500*time.Millisecond; time.Sleep(10 * time.Millisecond) {
		answered() // lets the reloads that the failures started finish with the old slot map
	}
	err := errors.Join(successor.Admin().ClusterForget(ctx, id).Err(), cluster.Nodes()[2].Admin().ClusterForget(ctx, id).Err(),
		successor.Admin().ClusterAddSlotsRange(ctx, 16384/3+1, 16384*2/3).Err())
	if err != nil {
		t.Fatal(err)
	}
	eventually(t, "the key is found on its new node", answered)
	eventually(t, "no breaker is open", func() bool { return answered() && c.OpenBreakers() == 0 })
}
