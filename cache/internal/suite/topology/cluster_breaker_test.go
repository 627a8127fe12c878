package topology

import (
	"context"
	"errors"
	"net"
	"slices"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/transport"
)

// Each node has its own record of failed invalidations. One node is only too slow for reads, and another hangs.
func TestCluster_InvalidationsReturnEarlyOnlyForANodeThatHasFailedOne(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	c, ctx := redistest.SharedCluster(t), t.Context()
	proxies := map[string]*redistest.Proxy{}
	for _, node := range c.Nodes() {
		proxies[node.Addr()] = redistest.NewProxy(t, node.Addr())
	}
	rdb := c.Client(t, func(o *redis.ClusterOptions) {
		o.Dialer = func(ctx context.Context, network, address string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, proxies[address].Addr())
		}
	})
	client := Open(t, rdb, cache.Config{Namespace: c.Nodes()[0].Prefix(t), ReadBudget: 100 * time.Millisecond, WriteBudget: 3 * time.Second})
	sessions := MustNew[string, string](t, client, "sessions", nil, anHour)
	AwaitMarks(t, client)

	keys := Bulk("k", 50)
	nodeOf := func(key string) *redistest.Server { return c.NodeFor(PhysicalKey(t, sessions, key)) }
	onSlow := keys[0]
	onHung := keys[slices.IndexFunc(keys, func(key string) bool { return nodeOf(key) != nodeOf(onSlow) })]
	Eventually(t, "a value", func() bool { return sessions.Set(ctx, onSlow, V1) == nil })
	proxies[nodeOf(onSlow).Addr()].Delay(redistest.ToClient, 150*time.Millisecond)
	proxies[nodeOf(onHung).Addr()].Freeze(redistest.ToClient)
	defer proxies[nodeOf(onHung).Addr()].Thaw()
	Eventually(t, "two open breakers", func() bool {
		_, _ = sessions.GetMany(cache.Consistent(ctx), []string{onSlow, onHung})
		return client.Stats().OpenBreakers >= 2
	})

	for call := range 2 {
		err := sessions.Invalidate(ctx, onHung)
		IsUnconfirmed(t, "Invalidate", err)
		if early := errors.Is(err, transport.ErrBreakerOpen); early != (call > 0) {
			t.Errorf("call %d: %v", call, err)
		}
	}
	MustDo(t, sessions.Invalidate(ctx, onSlow))
	if n := nodeOf(onSlow).Admin().Exists(ctx, PhysicalKey(t, sessions, onSlow)).Val(); n != 0 {
		t.Error("the slow node still has the value")
	}
}
