package transport

import (
	"context"
	"time"
)

// PubSub has the methods of *redis.PubSub that a subscription calls, for the same reason as [Calls].
type PubSub interface {
	ReceiveTimeout(ctx context.Context, timeout time.Duration) (any, error)
	Close() error
}

// Subscriber subscribes to channels on a new connection.
type Subscriber func(ctx context.Context, channels ...string) PubSub

// SubscriberOf returns a Subscriber for the client that a topology describes. If SingleAddress is set, timeout bounds each
// step of the handshake. Otherwise the client's ReadTimeout does.
func SubscriberOf(t *Topology, timeout time.Duration) Subscriber {
	rdb := ClientOf(t)
	if t.SingleAddress {
		rdb = SingleOf(t).WithTimeout(t.SocketTimeout(timeout))
	}
	return func(ctx context.Context, channels ...string) PubSub { return rdb.Subscribe(ctx, channels...) }
}
