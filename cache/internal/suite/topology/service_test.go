package topology

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/transport"
)

// deployment is a topology whose data can be taken back to a snapshot.
type deployment struct {
	*topology
	*Source
	namespace string

	snapshot func()
	crash    func()
	recover  func()
}

func newDeployment(t *testing.T, on *topology) *deployment {
	d := &deployment{topology: on, Source: &Source{Rows: map[string]string{}}, namespace: on.nodes()[0].Prefix(t)}
	each := func(f func(*redistest.Server)) func() {
		return func() {
			for _, node := range on.nodes() {
				f(node)
			}
		}
	}
	d.snapshot = each(func(node *redistest.Server) { MustDo(t, node.Admin().Save(t.Context()).Err()) })
	d.crash = each(func(node *redistest.Server) { node.Kill(t) })
	d.recover = each(func(node *redistest.Server) { node.StartAgain(t) })
	return d
}

func standaloneDeployment(t *testing.T) *deployment { return newDeployment(t, standalone(t)) }

// sentinelDeployment promotes a replica that has stopped replicating at the snapshot.
func sentinelDeployment(t *testing.T) *deployment {
	d, _ := sentinelDeploymentOf(t)
	return d
}

func sentinelDeploymentOf(t *testing.T) (*deployment, *redistest.Sentinel) {
	s := redistest.StartSentinel(t)
	d := newDeployment(t, sentinelOf(s, time.Second))
	d.snapshot = func() {
		s.Replica().CatchUp(t)
		MustDo(t, s.Replica().Admin().ReplicaOf(t.Context(), "127.0.0.1", "1").Err())
	}
	d.crash = func() { s.KillMaster(t) }
	d.recover = func() {}
	return d, s
}

func clusterDeployment(t *testing.T) (*deployment, *redistest.Cluster) {
	c := redistest.StartCluster(t, "--cluster-require-full-coverage", "no")
	d := newDeployment(t, clusterOf(c, time.Second))
	kill, restart := d.crash, d.recover
	// The nodes must stop before the first connection breaks. A process that reaches one of them without its subscription
	// may have missed removals there, and gives up its caches.
	d.crash = func() {
		for _, node := range c.Nodes() {
			node.Pause(t)
		}
		kill()
	}
	d.recover = func() {
		restart()
		c.AwaitOK(t)
	}
	return d, c
}

// onEachDeployment runs a test in parallel on standalone, Sentinel and Cluster.
func onEachDeployment(t *testing.T, test func(*testing.T, *deployment)) {
	redistest.Slow(t)
	t.Parallel()
	for name, start := range map[string]func(*testing.T) *deployment{
		"standalone": standaloneDeployment,
		"sentinel":   sentinelDeployment,
		"cluster": func(t *testing.T) *deployment {
			d, _ := clusterDeployment(t)
			return d
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, start(t))
		})
	}
}

// service is one process with a cache of each kind.
type service struct {
	client *cache.Client
	log    *redistest.Log

	rows, sessions, revoked, undeclared *cache.Cache[string, string]
}

// open returns a service that has a live bus and a mark on each primary.
func (d *deployment) open(t *testing.T) *service { return d.openOn(t, d.client(t, new(dialGate), 0)) }

func (d *deployment) openOn(t *testing.T, rdb redis.UniversalClient) *service {
	s := d.subscribe(t, rdb)
	AwaitMarks(t, s.client)
	return s
}

// openWithoutMarks returns a service whose marks are denied, so that it can only suspect a loss.
func (d *deployment) openWithoutMarks(t *testing.T) *service {
	rdb := d.nodes()[0].Client(t)
	rdb.AddHook(Interceptor(func(cmd redis.Cmder) error {
		isMark := slices.ContainsFunc(StringArgs(cmd), func(arg string) bool {
			return strings.Contains(arg, ":marks:") && strings.HasSuffix(arg, "}")
		})
		if isMark {
			return transport.ScriptError("NOPERM injected")
		}
		return nil
	}))
	return d.subscribe(t, rdb)
}

// subscribe returns a service whose bus is live, but that may have no marks yet.
func (d *deployment) subscribe(t *testing.T, rdb redis.UniversalClient) *service {
	s := &service{log: new(redistest.Log)}
	s.client = Open(t, rdb, cache.Config{
		Namespace: d.namespace, ReadBudget: 2 * time.Second, WriteBudget: 2 * time.Second, Heartbeat: 500 * time.Millisecond,
		Logger: slog.New(slog.NewTextHandler(s.log, nil)),
	})
	s.rows = MustNew(t, s.client, "rows", d.Load, cache.Policy{TTL: time.Hour})
	s.sessions = MustNew[string, string](t, s.client, "sessions", nil, cache.Granting(time.Hour))
	s.revoked = MustNew[string, string](t, s.client, "revoked", nil, cache.Denying(time.Hour))
	s.undeclared = MustNew[string, string](t, s.client, "undeclared", nil, cache.Authoritative(time.Hour))
	Eventually(t, "a live bus", s.client.Bus().Live)
	return s
}

// goBack takes Redis to its snapshot, once the marks of some services can show that, and waits for their replays.
func (d *deployment) goBack(t *testing.T, services ...*service) {
	t.Helper()
	for _, s := range services {
		AwaitMarks(t, s.client)
	}
	d.crash()
	d.recover()
	for _, s := range services {
		awaitReplay(t, s.client)
	}
}

// awaitReplay waits until a client has noticed any loss, and has nothing left to replay.
func awaitReplay(t *testing.T, client *cache.Client) {
	t.Helper()
	AwaitMarks(t, client)
	awaitConfirmations(t, client)
}

func awaitConfirmations(t *testing.T, client *cache.Client) {
	t.Helper()
	for _, c := range client.Caches() {
		Eventually(t, "the replay of "+c.Name(), func() bool { return c.Stats().UnconfirmedKeys == 0 })
	}
}

// setAll gives keys the value V1.
func setAll(t *testing.T, c *cache.Cache[string, string], keys []string) {
	t.Helper()
	for _, key := range keys {
		MustDo(t, c.Set(t.Context(), key, V1))
	}
}

// mustHave checks how many of the keys have a value. It waits until Redis answers.
func mustHave(t *testing.T, c *cache.Cache[string, string], keys []string, want int) {
	t.Helper()
	var found map[string]string
	Eventually(t, "an answer of "+c.Name(), func() bool {
		var err error
		found, err = c.GetMany(t.Context(), keys)
		return !errors.Is(err, cache.ErrUnavailable)
	})
	if len(found) != want {
		t.Errorf("%s has %d of %d values, want %d", c.Name(), len(found), len(keys), want)
	}
}

// findings returns the results of Check that contain a text.
func findings(ctx context.Context, client *cache.Client, text string) (found []string) {
	for _, f := range client.Check(ctx) {
		if strings.Contains(f.String(), text) {
			found = append(found, f.String())
		}
	}
	return found
}
