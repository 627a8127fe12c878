package transport

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
)

// Client sends commands to Redis within one budget. It is safe for concurrent use.
type Client struct {
	server   *server
	budget   time.Duration
	pace     pace
	root     *queue                    // for calls that are not sent to a specific cluster node
	farSince atomic.Pointer[time.Time] // see TooFar

	epoch         time.Time
	absorbsBursts bool
	backlogSeen   atomic.Int64 // the time since epoch at which a queue last had a backlog, or 0

	mu     sync.RWMutex
	queues map[*redis.Client]*queue // by cluster node; root is stored under nil
	closed bool
}

// New returns a client whose calls wait for at most budget. The caller remains responsible for closing rdb.
func New(rdb redis.UniversalClient, budget time.Duration) *Client {
	return newClient(newServer(rdb, budget), budget)
}

// With returns a client with another budget that shares the connections, circuit breakers and topology of c.
func (c *Client) With(budget time.Duration) *Client { return newClient(c.server, budget) }

func newClient(s *server, budget time.Duration) *Client {
	s.clients.Add(1)
	c := &Client{server: s, budget: budget, epoch: time.Now()}
	c.pace.limit.Store(initialBatchBytes)
	c.root = newQueue(c, s.root)
	c.queues = map[*redis.Client]*queue{nil: c.root}
	return c
}

// Topology describes the server.
func (c *Client) Topology() *Topology { return c.server.topology }

// Clustered reports whether Redis is a cluster.
func (c *Client) Clustered() bool { return c.server.topology.Clustered }

// Budget returns the timeout of a round trip.
func (c *Client) Budget() time.Duration { return c.budget }

// Watch sets a function that is called after each round trip of a call, including those of clients
// made by With. It must be called before the client is used.
func (c *Client) Watch(onTrip func(took time.Duration, commands int, err error)) {
	c.server.onTrip = onTrip
}

// Do sends commands in one round trip per node, and waits until the budget ends or ctx is done. If
// it returns nil, each command holds its own reply or error. Otherwise the commands may still be in
// use and must not be accessed. Commands for a node whose circuit breaker is open fail with ErrBreakerOpen.
func (c *Client) Do(ctx context.Context, cmds ...*Command) error { return c.do(ctx, cmds, 0) }

// DoEssential is like Do for writes that a caller cannot replace, as a loader replaces a read. A node that is too slow for
// reads may still accept those, so an open circuit breaker rejects them only after one of them has failed too.
func (c *Client) DoEssential(ctx context.Context, cmds ...*Command) error {
	return c.do(ctx, cmds, essential)
}

// DoIgnoringBreaker is like Do, but also sends to nodes whose circuit breaker is open.
func (c *Client) DoIgnoringBreaker(ctx context.Context, cmds ...*Command) error {
	return c.do(ctx, cmds, ignoreBreaker)
}

// Repeat is like DoIgnoringBreaker for commands that may run twice, which lets a single one bypass the queue.
func (c *Client) Repeat(ctx context.Context, cmds ...*Command) error {
	if len(cmds) != 1 || c.Clustered() {
		return c.do(ctx, cmds, ignoreBreaker)
	}
	return c.do(ctx, cmds, ignoreBreaker|repeatable)
}

func (c *Client) do(ctx context.Context, cmds []*Command, flags callFlags) error {
	if err := ctx.Err(); err != nil || len(cmds) == 0 {
		return err
	}
	if c.Clustered() {
		return c.clusterDo(ctx, cmds, flags)
	}
	return c.root.do(ctx, cmds, flags)
}

// Get reads one key with fewer allocations than Do. It returns redis.Nil if the key does not exist.
func (c *Client) Get(ctx context.Context, key string) (string, error) {
	if err := ctx.Err(); err != nil {
		return "", err
	}
	if c.Clustered() {
		return c.clusterGet(ctx, key)
	}
	return c.root.get(ctx, key)
}

// GetMany reads one batch of keys into reads, which has the same length. valueSize is the expected
// size of a value, or 0 if unknown. After an error, reads must not be accessed or reused.
func (c *Client) GetMany(ctx context.Context, keys []string, valueSize int64, reads []Read) error {
	if err := ctx.Err(); err != nil || len(keys) == 0 {
		return err
	}
	if c.Clustered() {
		return c.clusterGetMany(ctx, keys, valueSize, reads)
	}
	return c.root.getMany(ctx, keys, valueSize, reads)
}

// Large reports whether a key's value recently could not be transferred within the budget.
func (c *Client) Large(ctx context.Context, key string) bool {
	return c.queueFor(ctx, key).large.has(key)
}

// Recovered returns a channel that is closed the next time a circuit breaker closes.
func (c *Client) Recovered() <-chan struct{} {
	c.server.mu.Lock()
	defer c.server.mu.Unlock()
	return c.server.recovered
}

// OpenBreakers returns the number of nodes whose circuit breaker is open.
func (c *Client) OpenBreakers() (n int) {
	for b := range c.server.breakers {
		if b.open.Load() {
			n++
		}
	}
	return n
}

// Failure returns the latest error of a node whose circuit breaker is open, or nil.
func (c *Client) Failure() (err error) {
	for b := range c.server.breakers {
		err = cmp.Or(err, b.failure())
	}
	return err
}

// Distance returns the round-trip time to the farthest node, or 0 if it is unknown.
func (c *Client) Distance() (longest time.Duration) {
	for b := range c.server.breakers {
		longest = max(longest, b.runner.roundTripTime())
	}
	return longest
}

// TooFar returns Distance, and reports whether it has been too long for a budget for two seconds.
// One measurement is not enough, because a process that is starting may be short of CPU.
func (c *Client) TooFar(budget time.Duration) (rtt time.Duration, sure bool) {
	rtt = c.Distance()
	if rtt < budget*4/5 {
		c.farSince.Store(nil)
		return rtt, false
	}
	now := time.Now()
	c.farSince.CompareAndSwap(nil, &now)
	since := c.farSince.Load()
	return rtt, since != nil && now.Sub(*since) > 2*time.Second
}

// Trips returns the number of round trips made for calls.
func (c *Client) Trips() (n uint64) {
	for _, q := range c.allQueues() {
		n += q.runner.trips.Load()
	}
	return n
}

// Stuck returns the number of round trips that are still blocked in go-redis after their budget.
func (c *Client) Stuck() (n int) {
	for _, q := range c.allQueues() {
		n += q.stuck()
	}
	return n
}

func (c *Client) allQueues() []*queue {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return slices.Collect(maps.Values(c.queues))
}

// Close rejects further calls and waits for those in progress, for at most d. It returns the number
// that are still running, and may be called again.
func (c *Client) Close(d time.Duration) (left int) {
	deadline := time.Now().Add(d)
	c.mu.Lock()
	if !c.closed {
		c.closed = true
		c.server.clients.Add(-1)
	}
	c.mu.Unlock()
	for _, q := range c.allQueues() {
		left += q.close(deadline)
	}
	if c.server.clients.Load() == 0 {
		left += c.server.close(deadline)
	}
	return left
}
