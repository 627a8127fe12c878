package redistest

import (
	"context"
	"net"
	"testing"

	"github.com/go-nearside/nearside/internal/slot"
)

// Move starts migrating a key's slot to another node, so that requests for absent keys get ASK redirects.
// moveKeys migrates keys, and finish transfers ownership.
func (c *Cluster) Move(t testing.TB, key string) (moveKeys func(keys ...string), finish func()) {
	t.Helper()
	ctx, from := context.Background(), c.NodeFor(key)
	nodes, target := c.Nodes(), 0
	if nodes[target] == from {
		target = 1
	}
	to := nodes[target]
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatalf("redistest: move the slot of %q: %v", key, err)
		}
	}
	fromID, toID := from.admin.ClusterMyID(ctx).Val(), to.admin.ClusterMyID(ctx).Val()
	at := slot.Of(key)
	must(to.admin.Do(ctx, "cluster", "setslot", at, "importing", fromID).Err())
	must(from.admin.Do(ctx, "cluster", "setslot", at, "migrating", toID).Err())
	host, port, err := net.SplitHostPort(to.addr)
	must(err)
	moveKeys = func(keys ...string) {
		t.Helper()
		for _, key := range keys {
			must(from.admin.Do(ctx, "migrate", host, port, key, 0, 5000, "replace").Err())
		}
	}
	return moveKeys, func() {
		t.Helper()
		for {
			left, err := from.admin.ClusterGetKeysInSlot(ctx, at, 100).Result()
			must(err)
			if len(left) == 0 {
				break
			}
			moveKeys(left...)
		}
		must(to.admin.Do(ctx, "cluster", "setslot", at, "node", toID).Err())
		for _, node := range nodes {
			must(node.admin.Do(ctx, "cluster", "setslot", at, "node", toID).Err())
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.moved == nil {
			c.moved = map[int]int{}
		}
		c.moved[at] = target
	}
}
