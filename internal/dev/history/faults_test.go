package history

import (
	"context"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// topology is a Redis deployment and its possible faults.
type topology struct {
	where    string // the kind and the addresses, for dial
	cluster  bool
	client   func(testing.TB) redis.UniversalClient                   // connects directly
	through  func(testing.TB, *redistest.Proxy) redis.UniversalClient // connects through a proxy; nil if unsupported
	server   *redistest.Server
	upstream string // the proxy's target
	faults   map[string]func(testing.TB, *world)
}

// someTime returns a fault duration, shorter or longer than three heartbeats.
func someTime() time.Duration { return 60*time.Millisecond + rand.N(240*time.Millisecond) }

// hold waits for the duration of a fault.
func hold() { time.Sleep(someTime()) }

func standalone(t testing.TB) *topology { return restricted(t, 0) }

func restricted(t testing.TB, profile redistest.Profile) *topology {
	server := redistest.Start(t, "--save", "")
	addr := server.Addr()
	if profile != 0 {
		addr = server.Restrict(t, profile)
	}
	return &topology{
		where: "standalone " + addr, server: server, upstream: addr,
		client: func(t testing.TB) redis.UniversalClient {
			return server.Client(t, func(o *redis.Options) { o.Addr = addr })
		},
		through: func(t testing.TB, p *redistest.Proxy) redis.UniversalClient {
			return server.Client(t, func(o *redis.Options) { o.Addr = p.Addr() })
		},
		faults: map[string]func(testing.TB, *world){
			"kill pub/sub":    func(t testing.TB, _ *world) { server.KillClients(t, "pubsub") },
			"kill clients":    func(t testing.TB, _ *world) { server.KillClients(t, "normal") },
			"cut":             func(_ testing.TB, w *world) { w.proxy().Cut() },
			"black hole":      func(_ testing.TB, w *world) { p := w.proxy(); p.BlackHole(); hold(); p.Heal() },
			"frozen replies":  func(_ testing.TB, w *world) { p := w.proxy(); p.Freeze(redistest.ToClient); hold(); p.Thaw() },
			"frozen requests": func(_ testing.TB, w *world) { p := w.proxy(); p.Freeze(redistest.ToServer); hold(); p.Thaw() },
			"server stopped":  func(t testing.TB, _ *world) { server.Pause(t); hold(); server.Resume(t) },
			"restarted empty": func(t testing.TB, _ *world) { server.Kill(t); server.RestartEmpty(t) },
			"flushed":         func(_ testing.TB, _ *world) { server.Admin().FlushAll(context.Background()) },
			"process stopped": pauseMember,
			"slow": func(_ testing.TB, w *world) {
				p := w.proxy()
				p.Delay(redistest.ToClient, 2*readBudget)
				hold()
				p.Delay(redistest.ToClient, 0)
			},
			"out of memory": byCommand(server, []any{"config", "set", "maxmemory", "1"}, []any{"config", "set", "maxmemory", "0"}),
			"read-only":     byCommand(server, []any{"replicaof", "127.0.0.1", "1"}, []any{"replicaof", "no", "one"}),
			"long outage": func(t testing.TB, _ *world) {
				server.Kill(t)
				time.Sleep(1200 * time.Millisecond)
				server.StartAgain(t)
			},
		},
	}
}

// byCommand returns a fault that one command starts and another ends.
func byCommand(server *redistest.Server, begin, end []any) func(testing.TB, *world) {
	return func(t testing.TB, _ *world) {
		for _, command := range [][]any{begin, end} {
			if err := server.Admin().Do(context.Background(), command...).Err(); err != nil {
				t.Error(err)
			}
			hold()
		}
	}
}

func pauseMember(t testing.TB, w *world) {
	if err := w.member.pause(); err != nil {
		t.Error(err)
	}
	hold()
	if err := w.member.resume(); err != nil {
		t.Error(err)
	}
}

func sentinel(t testing.TB) *topology {
	s := redistest.StartSentinel(t)
	return &topology{
		where:  "sentinel " + s.Addr(),
		client: func(t testing.TB) redis.UniversalClient { return s.Client(t) },
		faults: map[string]func(testing.TB, *world){
			"kill pub/sub":    func(t testing.TB, _ *world) { s.Master().KillClients(t, "pubsub") },
			"kill clients":    func(t testing.TB, _ *world) { s.Master().KillClients(t, "normal") },
			"server stopped":  func(t testing.TB, _ *world) { m := s.Master(); m.Pause(t); hold(); m.Resume(t) },
			"process stopped": pauseMember,
			"failover": func(t testing.TB, w *world) {
				w.check.forget() // writes that the old master confirms now may be lost
				s.Failover(t)
				awaitReplica(t, s.Replica())
				w.check.forget()
			},
		},
	}
}

// awaitReplica waits until a server has become a replica, and so stops confirming writes.
func awaitReplica(t testing.TB, s *redistest.Server) {
	t.Helper()
	redistest.Eventually(t, "the old master is a replica", func() bool {
		return strings.Contains(s.Admin().Info(context.Background(), "replication").Val(), "role:slave")
	})
}

func cluster(t testing.TB) *topology {
	c := redistest.StartCluster(t, "--cluster-replica-no-failover", "yes") // failovers happen only through the fault of that name
	c.Replicate(t)
	var addrs []string
	for _, node := range c.Nodes() {
		addrs = append(addrs, node.Addr())
	}
	one := func() *redistest.Server { return c.Nodes()[rand.N(len(addrs))] }
	return &topology{
		where: "cluster " + strings.Join(addrs, ","), cluster: true,
		client: func(t testing.TB) redis.UniversalClient {
			return c.Client(t, func(o *redis.ClusterOptions) {
				// A connection to a stopped node must not take seconds.
				o.ReadTimeout, o.WriteTimeout, o.DialTimeout = time.Second, time.Second, time.Second
				o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
					d := net.Dialer{Timeout: time.Second}
					return d.DialContext(ctx, network, addr)
				}
			})
		},
		faults: map[string]func(testing.TB, *world){
			"kill pub/sub": func(t testing.TB, _ *world) {
				for _, node := range c.Nodes() {
					node.KillClients(t, "pubsub")
				}
			},
			"kill clients":    func(t testing.TB, _ *world) { one().KillClients(t, "normal") },
			"server stopped":  func(t testing.TB, _ *world) { node := one(); node.Pause(t); hold(); node.Resume(t) },
			"restarted empty": func(t testing.TB, _ *world) { one().RestartEmpty(t); c.AwaitOK(t) },
			"process stopped": pauseMember,
			"failover":        func(t testing.TB, _ *world) { c.Failover(t, one()) }, // a manual failover loses no writes
			"slot moved": func(t testing.TB, w *world) {
				_, finish := c.Move(t, physical(w.namespace, w.keys[w.random.IntN(len(w.keys))]))
				hold() // commands for the slot are redirected
				finish()
			},
		},
	}
}

// proxy returns the proxy of a random instance.
func (w *world) proxy() *redistest.Proxy { return w.proxies[w.random.IntN(len(w.proxies))] }

// inject applies each fault several times in seeded order, with a pause after each, and continues until
// enough results have been checked.
func (w *world) inject(t testing.TB, times, answers int) (seen map[string]int) {
	seen = map[string]int{}
	names := slices.Sorted(maps.Keys(w.topology.faults))
	end := time.Now().Add(*lasting)
	for done := false; !done; {
		w.random.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
		for _, name := range names {
			w.lastFault.Store(time.Now().Add(time.Hour).UnixNano())
			w.topology.faults[name](t, w)
			w.lastFault.Store(time.Now().UnixNano())
			seen[name]++
			if t.Failed() {
				return seen
			}
			time.Sleep(someTime()) // may or may not be long enough to resubscribe
			if *lasting > 0 {
				time.Sleep(time.Second) // so that most reads happen without a fault
			}
			if w.topology.cluster {
				time.Sleep(detection)
			}
		}
		done = seen[names[0]] >= times && w.check.answers.Load() >= int64(answers) && !time.Now().Before(end)
	}
	return seen
}
