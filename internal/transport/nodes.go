package transport

import (
	"context"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/slot"
)

// PrimaryTags returns a hash tag for each primary of a cluster: that of its lowest slot, which a failover does not
// change. It returns nil while the slot map is unknown.
func (c *Client) PrimaryTags(ctx context.Context) (tags []string) {
	if !c.server.discovered.Load() {
		return nil
	}
	byNode := map[*redis.Client]string{}
	for n := range slot.Count {
		node := c.server.master(ctx, slot.Tag(n))
		if node != nil && byNode[node] == "" {
			byNode[node] = slot.Tag(n)
			tags = append(tags, slot.Tag(n))
		}
	}
	c.server.primaryTags.Store(&byNode)
	return tags
}

// PrimaryTagOf returns the tag that PrimaryTags has last returned for the node of a key, or "", and the number of primaries.
func (c *Client) PrimaryTagOf(ctx context.Context, key string) (tag string, primaries int) {
	byNode := c.server.primaryTags.Load()
	if byNode == nil {
		return "", 0
	}
	return (*byNode)[c.nodeOf(ctx, key)], len(*byNode)
}

// Discover loads the slot map of a cluster if the attempt at the start has failed. key is any key that may be read.
func (c *Client) Discover(ctx context.Context, key string) {
	select {
	case <-c.server.discoveryEnded:
	case <-ctx.Done():
	}
	if c.server.discovered.Load() {
		return
	}
	err := c.server.root.runner.Do(ctx, NewCommand(ctx, "strlen", key))
	c.server.discovered.CompareAndSwap(false, err == nil)
}

// NodeOf returns the address of the cluster node that holds a key. It returns "" if that is unknown, or if Redis is not
// a cluster.
func (c *Client) NodeOf(ctx context.Context, key string) string {
	if node := c.nodeOf(ctx, key); node != nil {
		return node.Options().Addr
	}
	return ""
}

func (c *Client) nodeOf(ctx context.Context, key string) *redis.Client {
	if !c.server.discovered.Load() {
		return nil
	}
	return c.server.master(ctx, key)
}

// DoAside sends commands of the library's own to the node of the first key, like [Runner.Do]. It bypasses the queue, the
// circuit breaker and the counters, which describe the application's calls.
func (c *Client) DoAside(ctx context.Context, timeout time.Duration, cmds ...*Command) error {
	err := c.server.breakerFor(c.nodeOf(ctx, cmds[0].Key())).runner.do(ctx, timeout, cmds)
	if err != nil {
		c.server.observe(err)
		return err
	}
	if moved := c.redirected(cmds); moved != nil && c.Clustered() {
		c.server.root.runner.slots.start()
	}
	return nil
}
