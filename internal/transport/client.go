package transport

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
)

// Client sends commands to Redis within one budget. It is safe for concurrent use.
type Client struct {
	server *server
	every  *queue // what has no node of its own
	nodes  nodes  // of a cluster
	leave  sync.Once

	farSince atomic.Pointer[time.Time] // when the way was first found to be too long; nil if it is not
}

// New returns a client whose calls wait for at most budget. The caller remains responsible for closing rdb.
func New(rdb redis.UniversalClient, budget time.Duration) *Client {
	return newClient(newServer(rdb, budget), budget)
}

// With returns a client with another budget that shares the connections, circuit breakers and topology of c.
func (c *Client) With(budget time.Duration) *Client { return newClient(c.server, budget) }

func newClient(s *server, budget time.Duration) *Client {
	s.clients.Add(1)
	c := &Client{server: s, every: newQueue(s.root.runner.rdb, budget, s.root, newPace(), s.topology.SingleAddress)}
	c.nodes.cluster, c.nodes.server, c.nodes.every = s.topology.cluster, s, c.every
	return c
}

// Topology describes the server.
func (c *Client) Topology() *Topology { return c.server.topology }

// Watch sets a function that is called after each round trip, including those of clients made by
// With. It must be called before the client is used.
func (c *Client) Watch(onTrip func(took time.Duration, commands int, err error)) {
	c.server.onTrip = onTrip
}

// Replaced returns a channel that receives a value when a cluster node may have been replaced by
// one that lacks confirmed writes. It is nil unless the server is a cluster.
func (c *Client) Replaced() <-chan struct{} { return c.server.replaced }

// Recovered returns a channel that is closed the next time a circuit breaker closes.
func (c *Client) Recovered() <-chan struct{} {
	c.server.mu.Lock()
	defer c.server.mu.Unlock()
	return c.server.recovered
}

// Do sends the commands and waits for their replies, at most for the budget and while ctx lives. A
// nil return means that Redis was asked: each command then holds its own reply or error. Otherwise
// nothing is known about any of them, and they must not be looked at. All commands of a call travel
// together, but for those of a cluster, which go to each node by themselves. What would go to a
// node that is known to fail is not sent, and fails at once with ErrBreakerOpen.
func (c *Client) Do(ctx context.Context, cmds ...*Command) error {
	return c.do(ctx, cmds, false)
}

// DoIgnoringBreaker is Do, whatever the breakers say.
func (c *Client) DoIgnoringBreaker(ctx context.Context, cmds ...*Command) error {
	return c.do(ctx, cmds, true)
}

// Repeat is DoIgnoringBreaker for commands that may run twice. So one that is alone can be direct, as a read
// can: in the caller's own goroutine, and once more by a worker if that takes long.
func (c *Client) Repeat(ctx context.Context, cmds ...*Command) error {
	if err := ctx.Err(); err != nil || c.nodes.cluster != nil || len(cmds) != 1 {
		return c.do(ctx, cmds, true)
	}
	return c.every.repeat(ctx, cmds)
}

// Distance is about how long a round trip to the farthest node takes, 0 if that is not known.
func (c *Client) Distance() (longest time.Duration) {
	c.server.breakers(func(b *breaker) { longest = max(longest, b.runner.Trip()) })
	return longest
}

// TooFar reports whether the way to Redis is surely too long for a budget, and how long it is. A process
// that is short of CPU when it starts finds any server far away: so that counts only once it has lasted.
func (c *Client) TooFar(budget time.Duration) (trip time.Duration, sure bool) {
	trip = c.Distance()
	if trip < budget*4/5 {
		c.farSince.Store(nil)
		return trip, false
	}
	now := time.Now()
	if c.farSince.CompareAndSwap(nil, &now) {
		return trip, false
	}
	since := c.farSince.Load()
	return trip, since != nil && now.Sub(*since) > farFor
}

// farFor is how long a server must be far away before that is believed.
const farFor = 2 * time.Second

// Renew closes connections that are idle: see rediscall.
func (c *Client) Renew() { c.every.runner.Renew() }

// Large reports whether a key's value recently could not be transferred within the timeout.
func (c *Client) Large(ctx context.Context, key string) bool {
	return c.queueFor(ctx, key).large.has(key)
}

// queueFor returns the queue of a key's node, without waiting for the cluster topology.
func (c *Client) queueFor(ctx context.Context, key string) *queue {
	if c.nodes.cluster == nil || !c.server.discovered.Load() {
		return c.every
	}
	return c.nodes.queue(ctx, key)
}

func (c *Client) do(ctx context.Context, cmds []*Command, insist bool) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if len(cmds) == 0 {
		return nil
	}
	if c.nodes.cluster == nil {
		return c.every.do(ctx, cmds, insist)
	}
	return c.nodes.do(ctx, cmds, insist)
}

// Get reads one key. It is Do for the most frequent command, for less: the error is redis.Nil where
// nothing stands.
func (c *Client) Get(ctx context.Context, key string) (string, error) {
	if err := ctx.Err(); err != nil {
		return "", err
	}
	if c.nodes.cluster == nil {
		return c.every.get(ctx, key)
	}
	return c.nodes.get(ctx, key)
}

// GetMany reads some keys, at most as many as go in a trip, into reads, which has one for each. Their
// values have about so many bytes each; 0 says that this is not known. After an error reads must not be
// looked at, nor used again.
func (c *Client) GetMany(ctx context.Context, keys []string, each int64, reads []Read) error {
	if err := ctx.Err(); err != nil || len(keys) == 0 {
		return err
	}
	if c.nodes.cluster == nil {
		return c.every.getMany(ctx, keys, each, reads)
	}
	return c.nodes.getMany(ctx, keys, each, reads)
}

// queues returns all queues.
func (c *Client) queues() []*queue {
	all := []*queue{c.every}
	c.nodes.mu.RLock()
	defer c.nodes.mu.RUnlock()
	for _, q := range c.nodes.queues {
		all = append(all, q)
	}
	return all
}

// Trips returns how many round trips were made.
func (c *Client) Trips() (n uint64) {
	for _, q := range c.queues() {
		n += q.tripsMade()
	}
	return n
}

// OpenBreakers returns the number of nodes whose circuit breaker is open.
func (c *Client) OpenBreakers() (n int) {
	c.server.breakers(func(b *breaker) {
		if b.open.Load() {
			n++
		}
	})
	return n
}

// Failure returns the latest error of a node whose circuit breaker is open, or nil.
func (c *Client) Failure() (err error) {
	c.server.breakers(func(b *breaker) { err = cmp.Or(err, b.failure()) })
	return err
}

// Stuck returns how many trips go-redis has not given back after their budget.
func (c *Client) Stuck() (n int) {
	for _, q := range c.queues() {
		n += q.stuck()
	}
	return n
}

// Close refuses further calls and waits for those under way, at most for d. It returns how many
// were left.
func (c *Client) Close(d time.Duration) (left int) {
	c.nodes.mu.Lock()
	c.nodes.closed = true
	c.nodes.mu.Unlock()
	deadline := time.Now().Add(d)
	for _, q := range c.queues() {
		left += q.close(time.Until(deadline))
	}
	c.leave.Do(func() { c.server.clients.Add(-1) })
	if c.server.clients.Load() == 0 {
		left += c.server.close(deadline)
	}
	return left
}
