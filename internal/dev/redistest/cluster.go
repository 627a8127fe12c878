package redistest

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/slot"
)

const (
	clusterNodes = 3
)

// Cluster is a Redis Cluster of three masters, each with a third of the slots. Failover needs replicas; see
// [Cluster.Replicate].
type Cluster struct {
	mu       sync.Mutex
	nodes    []*Server   // guarded by mu; the masters
	replicas []*Server   // guarded by mu; one per master, if any
	moved    map[int]int // guarded by mu; the masters of slots moved by Move
}

// StartCluster starts a private cluster for the duration of the test. The arguments are passed to each node,
// as in [Start]; with "--cluster-require-full-coverage", "no", the other nodes keep serving when one fails.
// The node timeout is one second.
//
// Startup takes over two seconds, because nodes delay writes after joining. Tests without faults or slot
// moves can use [SharedCluster].
//
// Server methods that use a database other than 0, such as Loading, do not work on a node.
func StartCluster(t testing.TB, args ...string) *Cluster {
	t.Helper()
	c, err := newCluster(append([]string{"--cluster-node-timeout", "1000"}, args...))
	if err != nil {
		t.Fatalf("redistest: cluster: %v", err)
	}
	for _, node := range c.nodes {
		node.endWith(t)
	}
	return c
}

func newCluster(args []string) (*Cluster, error) {
	c := new(Cluster)
	errs := make([]error, clusterNodes)
	var wg sync.WaitGroup
	for i := range clusterNodes {
		node := &Server{args: slices.Concat([]string{"--cluster-enabled", "yes", "--cluster-announce-ip", "127.0.0.1"}, args)}
		c.nodes = append(c.nodes, node)
		wg.Go(func() { errs[i] = node.start() })
	}
	wg.Wait()
	err := errors.Join(errs...)
	if err == nil {
		err = c.join()
	}
	if err == nil {
		err = c.awaitOK()
	}
	if err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

// join assigns the slots and introduces the nodes to each other.
func (c *Cluster) join() error {
	ctx := context.Background()
	for i, node := range c.nodes {
		// Distinct initial epochs avoid collision resolution.
		if err := node.admin.Do(ctx, "cluster", "set-config-epoch", i+1).Err(); err != nil {
			return err
		}
		if err := node.admin.ClusterAddSlotsRange(ctx, firstSlot(i), firstSlot(i+1)-1).Err(); err != nil {
			return err
		}
	}
	for i, node := range c.nodes {
		for _, other := range c.nodes[:i] {
			host, port, _ := net.SplitHostPort(other.addr)
			if err := node.admin.ClusterMeet(ctx, host, port).Err(); err != nil {
				return err
			}
		}
	}
	return nil
}

func firstSlot(node int) int { return (node*slot.Count + clusterNodes - 1) / clusterNodes }

// AwaitOK waits until every node is up and sees all slots served, which takes a few seconds after
// [Server.StartAgain] or [Server.Resume].
func (c *Cluster) AwaitOK(t testing.TB) {
	t.Helper()
	if err := c.awaitOK(); err != nil {
		t.Fatalf("redistest: cluster: %v", err)
	}
}

func (c *Cluster) awaitOK() error {
	return await("every slot served", func() error {
		nodes := c.all()
		for _, node := range nodes {
			info, err := node.clusterInfo()
			if err != nil {
				return err
			}
			if info["cluster_state"] != "ok" || info["cluster_slots_ok"] != strconv.Itoa(slot.Count) ||
				info["cluster_known_nodes"] != strconv.Itoa(len(nodes)) {
				return fmt.Errorf("node %s says %v", node.addr, info)
			}
		}
		return nil
	})
}

// AwaitDead waits until the other nodes have marked this one as failed, a second or two after it is killed or
// paused. If full coverage is required, they then reply with CLUSTERDOWN.
func (c *Cluster) AwaitDead(t testing.TB, dead *Server) {
	t.Helper()
	err := await("the death of "+dead.addr, func() error {
		for _, node := range c.all() {
			if node == dead {
				continue
			}
			known, err := node.admin.ClusterNodes(context.Background()).Result()
			if err == nil && !markedFailed(known, dead.addr) {
				err = fmt.Errorf("node %s says:\n%s", node.addr, known)
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		t.Fatalf("redistest: cluster: %v", err)
	}
}

// markedFailed reports whether the output of CLUSTER NODES marks the node at addr as failed.
func markedFailed(known, addr string) bool {
	for line := range strings.Lines(known) {
		if field := strings.Fields(line); len(field) > 2 && strings.HasPrefix(field[1], addr+"@") {
			return slices.Contains(strings.Split(field[2], ","), "fail")
		}
	}
	return false
}

func (s *Server) clusterInfo() (map[string]string, error) {
	text, err := s.admin.ClusterInfo(context.Background()).Result()
	return parseInfo(text), err
}

// Nodes returns the three masters, in the order of their slots.
func (c *Cluster) Nodes() []*Server {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.nodes)
}

// all returns the masters and the replicas.
func (c *Cluster) all() []*Server {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Concat(c.nodes, c.replicas)
}

// NodeFor returns the server that has the key's slot.
func (c *Cluster) NodeFor(key string) *Server {
	at := slot.Of(key)
	c.mu.Lock()
	defer c.mu.Unlock()
	if to, ok := c.moved[at]; ok {
		return c.nodes[to]
	}
	for i, node := range c.nodes {
		if at < firstSlot(i+1) {
			return node
		}
	}
	panic("no such slot")
}

// Client returns a cluster client that is closed when the test ends. Its defaults are as in [Server.Client].
func (c *Cluster) Client(t testing.TB, options ...func(*redis.ClusterOptions)) *redis.ClusterClient {
	t.Helper()
	nodes := c.Nodes()
	quiet := nodes[0].quiet()
	opt := &redis.ClusterOptions{
		DisableIdentity:          quiet.DisableIdentity,
		MaintNotificationsConfig: quiet.MaintNotificationsConfig,
	}
	for _, node := range nodes {
		opt.Addrs = append(opt.Addrs, node.addr)
	}
	for _, set := range options {
		set(opt)
	}
	client := redis.NewClusterClient(opt)
	t.Cleanup(func() { client.Close() })
	return client
}

// Close stops all nodes. Clusters from [StartCluster] are closed automatically.
func (c *Cluster) Close() {
	for _, node := range c.nodes {
		node.Close()
	}
}
