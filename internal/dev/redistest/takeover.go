package redistest

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/slot"
)

// Takeover imitates a cluster with one master, whose failover happens when the test says so. The servers
// are not in cluster mode and share no data, so a client finds New only by reloading the slot map.
type Takeover struct {
	Old, New *Server
	Client   *redis.ClusterClient

	unreachable, stallReload, promoted atomic.Bool
}

// StartTakeover starts both servers and a client with the default dial and read timeouts.
func StartTakeover(t testing.TB) *Takeover {
	t.Helper()
	k := &Takeover{Old: Start(t), New: Start(t)}
	hang := func(ctx context.Context) error {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-t.Context().Done():
			return net.ErrClosed
		}
	}
	k.Client = redis.NewClusterClient(&redis.ClusterOptions{
		ClusterStateReloadInterval: time.Hour, // so that go-redis does not find New on its own
		Dialer: func(ctx context.Context, network, addr string) (net.Conn, error) {
			if addr == k.Old.Addr() && k.unreachable.Load() {
				return nil, &net.OpError{Op: "dial", Net: network, Err: hang(ctx)}
			}
			return new(net.Dialer).DialContext(ctx, network, addr)
		},
		ClusterSlots: func(ctx context.Context) ([]redis.ClusterSlot, error) {
			if k.stallReload.Swap(false) {
				return nil, hang(ctx)
			}
			master := k.Old
			if k.promoted.Load() {
				master = k.New
			}
			return []redis.ClusterSlot{{End: slot.Count - 1, Nodes: []redis.ClusterNode{{Addr: master.Addr()}}}}, nil
		},
	})
	t.Cleanup(func() { _ = k.Client.Close() })
	return k
}

// Fail kills Old. If unreachable is set, dials to it hang instead of being refused, and so does the next
// reload of the slot map, as if the client had asked that node.
func (k *Takeover) Fail(t testing.TB, unreachable bool) {
	t.Helper()
	k.unreachable.Store(unreachable)
	k.stallReload.Store(unreachable)
	k.Old.Kill(t)
}

// Promote makes later reloads of the slot map name New.
func (k *Takeover) Promote() { k.promoted.Store(true) }
