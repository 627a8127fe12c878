package transport

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/group"
	"github.com/go-nearside/nearside/internal/slot"
)

// server is the state that a Client shares with those derived from it: the topology, and the
// connections and circuit breaker of each node.
type server struct {
	topology *Topology
	root     *breaker // for calls through the go-redis client itself, as opposed to a cluster node
	onTrip   func(took time.Duration, commands int, err error)
	clients  atomic.Int64 // that are not closed

	ctx        context.Context // canceled when the last client closes
	cancel     context.CancelFunc
	background group.Group // health checks and cluster discovery

	// These are used only for a cluster.
	owners         []atomic.Pointer[redis.Client]           // the last known master of each slot
	discovered     atomic.Bool                              // until go-redis has a slot map, looking up a node can block
	primaryTags    atomic.Pointer[map[*redis.Client]string] // the last result of Client.PrimaryTags, by node
	discoveryEnded chan struct{}                            // closed when discover returns, whether or not it has succeeded

	mu        sync.Mutex
	nodes     map[*redis.Client]*breaker // root is stored under nil
	recovered chan struct{}              // see Client.Recovered
}

func newServer(rdb redis.UniversalClient, budget time.Duration) *server {
	s := &server{topology: TopologyOf(rdb), onTrip: func(time.Duration, int, error) {}, recovered: make(chan struct{})}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.root = s.newBreaker(rdb, budget)
	s.nodes = map[*redis.Client]*breaker{nil: s.root}
	if s.topology.Clustered {
		s.owners = make([]atomic.Pointer[redis.Client], slot.Count)
		s.discoveryEnded = make(chan struct{})
		s.background.Go(s.discover)
	}
	return s
}

func (s *server) newBreaker(rdb redis.UniversalClient, budget time.Duration) *breaker {
	b := &breaker{server: s, runner: NewRunner(rdb, budget)}
	b.runner.Warm()
	return b
}

// discover loads the slot map and connects to each master before the first call needs them.
func (s *server) discover() {
	defer close(s.discoveryEnded)
	err := ClusterOf(s.topology).ForEachMaster(s.ctx, func(_ context.Context, node *redis.Client) error {
		s.breakerFor(node)
		return nil
	})
	s.discovered.CompareAndSwap(false, err == nil)
}

// breakerFor returns the breaker of a cluster node, or for nil the root.
func (s *server) breakerFor(node *redis.Client) *breaker {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.nodes[node] == nil {
		s.nodes[node] = s.newBreaker(node, s.root.runner.budget)
	}
	return s.nodes[node]
}

// breakers iterates over the breakers of all nodes, holding s.mu.
func (s *server) breakers(yield func(*breaker) bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.Values(s.nodes)(yield)
}

// master returns the cluster node that owns a key, or nil if that is unknown.
func (s *server) master(ctx context.Context, key string) *redis.Client {
	node, err := ClusterOf(s.topology).MasterForKey(ctx, key)
	owner := &s.owners[slot.Of(key)]
	switch {
	case errors.Is(err, redis.ErrClusterTopologyUnhealthy): // let the failed master's breaker handle the call
		return owner.Load()
	case err == nil && owner.Load() != node:
		owner.Store(node)
	}
	return node
}

// reassigned reports whether b belongs to a cluster node that no longer owns key.
func (s *server) reassigned(key string, b *breaker) bool {
	if b == s.root {
		return false
	}
	node := s.master(s.ctx, key)
	return node != nil && b.runner.rdb != node
}

// observe reloads the slot map of a cluster if err suggests a failover.
func (s *server) observe(err error) {
	if err != nil && err != redis.Nil {
		s.root.runner.reloadSlotsAfter(err)
	}
}

func (s *server) notifyRecovered() {
	s.mu.Lock()
	defer s.mu.Unlock()
	close(s.recovered)
	s.recovered = make(chan struct{})
}

// close stops the health checks and releases the connections. It returns the number of goroutines that are
// still running at the deadline, and may be called again.
func (s *server) close(deadline time.Time) (left int) {
	s.cancel()
	left = s.background.Close(time.Until(deadline))
	for _, b := range slices.Collect(s.breakers) {
		left += b.runner.Close(time.Until(deadline))
	}
	return left
}
