package topology

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// topology is a Redis deployment.
type topology struct {
	nodes   func() []*redistest.Server
	nodeFor func(key string) *redistest.Server // nil for a single node
	client  func(t testing.TB, d *dialGate, db int) redis.UniversalClient
}

// standalone has a dedicated server, because its connections are killed.
func standalone(t testing.TB) *topology { return standaloneOn(redistest.Start(t)) }

func standaloneOn(server *redistest.Server) *topology {
	return &topology{
		nodes: func() []*redistest.Server { return []*redistest.Server{server} },
		client: func(t testing.TB, d *dialGate, db int) redis.UniversalClient {
			return server.Client(t, func(o *redis.Options) { o.DB, o.Dialer, o.DialerRetries, o.ReadTimeout = db, d.dial, 1, Patience })
		},
	}
}

func sentinel(t testing.TB) *topology { return sentinelOf(redistest.StartSentinel(t), Patience) }

func sentinelOf(s *redistest.Sentinel, timeout time.Duration) *topology {
	return &topology{
		nodes: func() []*redistest.Server { return []*redistest.Server{s.Master(), s.Replica()} },
		client: func(t testing.TB, d *dialGate, db int) redis.UniversalClient {
			return s.Client(t, func(o *redis.FailoverOptions) {
				o.DB, o.Dialer, o.DialerRetries, o.ReadTimeout = db, d.dial, 1, timeout
			})
		},
	}
}

func cluster(t testing.TB) *topology { return clusterOf(redistest.SharedCluster(t), Patience) }

func clusterOf(c *redistest.Cluster, timeout time.Duration) *topology {
	return &topology{
		nodes: c.Nodes, nodeFor: c.NodeFor,
		client: func(t testing.TB, d *dialGate, _ int) redis.UniversalClient {
			return c.Client(t, func(o *redis.ClusterOptions) { o.Dialer, o.DialerRetries, o.ReadTimeout = d.dial, 1, timeout })
		},
	}
}

// killSubscriptions closes all pub/sub connections from the server side.
func (w *topology) killSubscriptions(t testing.TB) {
	for _, node := range w.nodes() {
		node.KillClients(t, "pubsub")
	}
}

// dialGate can reject the new connections of one Redis client.
type dialGate struct{ shut atomic.Bool }

func (d *dialGate) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	if d.shut.Load() {
		return nil, errors.New("dialing is blocked")
	}
	return new(net.Dialer).DialContext(ctx, network, addr)
}

// mode selects the features of a pair's instances.
type mode struct{ local, bus bool }

// pair is two instances on one Redis and one source.
type pair struct {
	*Source
	*topology
	mode
	namespace string
	change    []func(*Setup)
	a, b      *Instance
	toB       *dialGate // gates the connections of b
}

// newPair opens two instances with TTLs of one hour.
func newPair(t testing.TB, on *topology, m mode, change ...func(*Setup)) *pair {
	t.Helper()
	p := &pair{
		Source: &Source{Rows: map[string]string{}}, topology: on, mode: m, namespace: on.nodes()[0].Prefix(t),
		change: change, toB: &dialGate{},
	}
	p.a = p.open(t, new(dialGate), 0)
	p.b = p.open(t, p.toB, 0)
	if on.nodeFor != nil { // a first mark that is late counts as a possible failover, and replays the changes until then
		Eventually(t, "a mark on each primary", func() bool { return min(KnownMasters(p.a.Client), KnownMasters(p.b.Client)) == len(on.nodes()) })
		// It also discards the estimate of the clock, without which a hit in Redis first counts as a miss.
		ReadServerClock(t, p.a.Client)
		ReadServerClock(t, p.b.Client)
	}
	return p
}

// converging makes instances see each other's changes: without a bus, it shortens LocalTTL.
func (m mode) converging(s *Setup) {
	if m.local && !m.bus {
		s.Policy.LocalTTL = 50 * time.Millisecond
	}
}

// open opens an instance, and waits for its first contact with Redis and for its bus.
func (p *pair) open(t testing.TB, d *dialGate, db int, change ...func(*Setup)) *Instance {
	t.Helper()
	s := Setup{
		Config: cache.Config{
			Namespace: p.namespace, ReadBudget: Patience, WriteBudget: Patience, Heartbeat: cache.Off, DegradedTTL: time.Hour,
			Logger: slog.New(slog.DiscardHandler),
		},
		Policy: cache.Policy{TTL: 2 * time.Hour, LocalTTL: time.Hour, NegativeTTL: time.Hour, LocalEntries: 10_000},
		Loader: p.Load,
	}
	if p.bus {
		s.Config.Heartbeat = 100 * time.Millisecond // long enough that a running process does not miss three
	}
	if !p.local {
		s.Policy.LocalTTL = cache.Off
	}
	for _, c := range append(p.change, change...) {
		c(&s)
	}
	client, err := cache.Open(p.client(t, d, db), s.Config)
	MustDo(t, err)
	t.Cleanup(func() {
		if err := client.Close(); err != nil && !t.Failed() {
			t.Errorf("close: %v", err)
		}
	})
	users, err := cache.New(client, "users", s.Loader, s.Policy)
	MustDo(t, err)
	i := &Instance{Cache: users, Client: client}
	AwaitIdle(t, client)
	if p.bus {
		Eventually(t, "the bus is live", i.Live)
	}
	return i
}

// nothing is the result of look for a missing row.
const nothing = "not found"

// look returns the result of a Get as text.
func look(t testing.TB, i *Instance, key string) string {
	t.Helper()
	v, err := i.Get(t.Context(), key)
	switch {
	case errors.Is(err, cache.ErrNotFound):
		return nothing
	case err != nil:
		return err.Error()
	}
	return v
}

// expect checks the result of a Get.
func expect(t testing.TB, i *Instance, key, want string) {
	t.Helper()
	if got := look(t, i, key); got != want {
		t.Errorf("Get(%q) = %q, want %q", key, got, want)
	}
}

// awaitChange waits until an instance sees a change, through the bus or the expiry of its local entry.
func awaitChange(t testing.TB, i *Instance, key, want string) {
	t.Helper()
	Eventually(t, "Get of "+key+" says "+want, func() bool { return look(t, i, key) == want })
}

// nearest returns the tier that serves a repeated read.
func (p *pair) nearest() cache.Tier {
	if p.local {
		return cache.TierLocal
	}
	return cache.TierRedis
}

// awaitNearest waits until the nearest tier serves a value. A bus gap can delay that by discarding local
// entries.
func (p *pair) awaitNearest(t testing.TB, i *Instance, key, want string) {
	t.Helper()
	Eventually(t, "an answer from the tier "+p.nearest().String(), func() bool {
		expect(t, i, key, want)
		AwaitIdle(t, i.Client)
		r, _ := i.GetResult(t.Context(), key)
		return r.Tier == p.nearest() && r.Why == cache.WhyHit
	})
}

// loaded checks the number of loader calls.
func (p *pair) loaded(t testing.TB, want int) {
	t.Helper()
	if n := p.Loads(); n != want {
		t.Errorf("%d loader calls, want %d", n, want)
	}
}

// both makes both instances hold a value.
func (p *pair) both(t testing.TB, key, value string) {
	t.Helper()
	p.Put(key, value)
	for _, i := range []*Instance{p.a, p.b} {
		expect(t, i, key, value)
		AwaitIdle(t, i.Client)
	}
}

// changes writes a value to the source and invalidates it through one instance.
func (p *pair) changes(t testing.TB, i *Instance, key, value string) {
	t.Helper()
	p.Put(key, value)
	MustDo(t, i.Invalidate(t.Context(), key))
}

// The cache behaves identically on every topology, with and without a local tier and a bus.
func TestTopology_SameBehaviorEverywhere_Long(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	onOff := func(name string, on bool) string {
		if on {
			return name + " on"
		}
		return name + " off"
	}
	// Some behaviors flush the scripts or close all subscriptions, which would disturb the other tests of a shared cluster.
	ownCluster := func(t testing.TB) *topology {
		return clusterOf(redistest.StartCluster(t, "--cluster-node-timeout", "15000"), Patience)
	}
	for _, top := range []struct {
		name  string
		start func(testing.TB) *topology
	}{{"standalone", standalone}, {"sentinel", sentinel}, {"cluster", ownCluster}} {
		t.Run(top.name, func(t *testing.T) {
			on := top.start(t)
			for _, local := range []bool{true, false} {
				t.Run(onOff("local", local), func(t *testing.T) {
					for _, bus := range []bool{true, false} {
						t.Run(onOff("bus", bus), func(t *testing.T) {
							for _, b := range behaviors {
								m := mode{local, bus}
								if b.bus && !bus || b.databases && top.name == "cluster" {
									continue // not applicable
								}
								t.Run(b.name, func(t *testing.T) { b.test(t, on, m) })
							}
						})
					}
				})
			}
		})
	}
}
