package invalidation

import (
	"context"
	"errors"
	"time"

	"github.com/redis/go-redis/v9"
)

// If a server is replaced at the same address but keeps running, existing connections stay with it. Old
// and new processes then miss each other's messages, although each receives its own heartbeats. A bus
// therefore checks periodically which server a new connection reaches.

// lookAfter is the number of heartbeats between checks, each of which costs Redis a connection.
const lookAfter = 60

// watchServer checks for a replaced server until the bus is closed.
func (b *Bus) watchServer(rdb *redis.Client) {
	ticker := time.NewTicker(lookAfter * b.config.Heartbeat)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
		case <-b.stop:
			return
		}
		if b.live.Load() && b.elsewhere(rdb) {
			b.calls.Renew()
			b.replaced.Store(true)
			b.loop.Doubt(CauseNewServer, errors.New("invalidation: new connections reach a different server"))
		} else if !b.live.Load() && b.unheard.Load() {
			// The subscription may have reconnected to the new server while heartbeats still go to the old
			// one. The first heartbeat on a new connection then detects the change.
			b.calls.Renew()
		}
	}
}

// elsewhere subscribes to the own heartbeats over a new connection, and reports whether only the old one
// hears them.
func (b *Bus) elsewhere(rdb *redis.Client) bool {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	b.work.Go(func() { // so that Close need not wait
		select {
		case <-b.stop:
			cancel()
		case <-ctx.Done():
		}
	})
	fresh := rdb.WithTimeout(min(b.config.Silence, time.Second)).Subscribe(ctx, b.own)
	defer fresh.Close()
	var confirmed time.Time
	for began := time.Now(); time.Since(began) < 2*b.config.Silence && ctx.Err() == nil; {
		received, err := fresh.ReceiveTimeout(ctx, min(b.config.Silence/8, 100*time.Millisecond)) // no context ends a read
		switch received.(type) {
		case *redis.Subscription:
			confirmed = time.Now()
		case *redis.Message:
			return false
		}
		if err != nil && !isTimeout(err) {
			return false
		}
		if !confirmed.IsZero() && time.Since(confirmed) > b.config.Silence {
			break
		}
	}
	return ctx.Err() == nil && !confirmed.IsZero() && b.opened.Add(time.Duration(b.heard.Load())).After(confirmed)
}

func isTimeout(err error) bool {
	var timeout interface{ Timeout() bool }
	return errors.As(err, &timeout) && timeout.Timeout()
}
