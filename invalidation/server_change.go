package invalidation

import (
	"context"
	"errors"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/retry"
	"github.com/go-nearside/nearside/internal/transport"
)

// If a server is replaced at the same address but keeps running, existing connections stay with it. Old
// and new processes then miss each other's messages, although each receives its own heartbeats. A bus
// therefore checks periodically which server a new connection reaches.

// serverCheckBeats is the number of heartbeats between checks, each of which costs Redis a connection.
const serverCheckBeats = 60

// watchServer checks for a replaced server until the bus is closed.
func (b *Bus) watchServer(topology *transport.Topology) {
	for range retry.Every(b.stop, serverCheckBeats*b.config.Heartbeat) {
		if b.live.Load() && b.serverReplaced(topology) {
			b.leaveServer(errors.New("invalidation: new connections reach a different server"))
		}
	}
}

// leaveServer replaces all connections, and reports a new server.
func (b *Bus) leaveServer(reason error) {
	b.calls.Renew()
	b.replaced.Store(true)
	b.loop.Drop(CauseNewServer, reason)
}

// followSubscription handles a first heartbeat that had no receiver. The subscription has a new connection, so the
// connections for commands are the ones that lead to a replaced server. The subscription is kept, because a proxy may
// always report no receivers.
func (b *Bus) followSubscription() {
	b.calls.Renew()
	if b.anonymous.Load() { // otherwise the next heartbeat identifies the new server
		b.replaced.Store(true)
	}
	b.requestBeat()
}

// serverReplaced subscribes to the bus's heartbeats on a new connection, and reports whether they reach only
// the old one.
func (b *Bus) serverReplaced(topology *transport.Topology) bool {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	b.work.Go(func() { // cancels the check on Close
		select {
		case <-b.stop:
			cancel()
		case <-ctx.Done():
		}
	})
	fresh := transport.SingleOf(topology).WithTimeout(topology.SocketTimeout(min(b.config.Silence, time.Second))).Subscribe(ctx, b.beatChannel)
	defer fresh.Close()
	if topology.NoDeadlines { // only closing the connection ends a read
		b.work.Go(func() {
			retry.Sleep(ctx.Done(), 2*b.config.Silence)
			_ = fresh.Close()
		})
	}
	var confirmed time.Time
	for began := time.Now(); time.Since(began) < 2*b.config.Silence && ctx.Err() == nil; {
		received, err := fresh.ReceiveTimeout(ctx, topology.SocketTimeout(min(b.config.Silence/8, 100*time.Millisecond))) // canceling ctx does not interrupt a read
		switch received.(type) {
		case *redis.Subscription:
			confirmed = time.Now()
		case *redis.Message:
			return false
		}
		if !confirmed.IsZero() && time.Since(confirmed) > b.config.Silence {
			break
		}
		if err != nil && !isTimeout(err) {
			return false
		}
	}
	return ctx.Err() == nil && !confirmed.IsZero() && b.opened.Add(time.Duration(b.lastBeatSent.Load())).After(confirmed)
}

func isTimeout(err error) bool {
	var timeout interface{ Timeout() bool }
	return errors.As(err, &timeout) && timeout.Timeout()
}
