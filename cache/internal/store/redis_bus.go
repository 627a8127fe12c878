package store

//lint:file-ignore SA1019 applications must not use these parts of the bus, but they exist for the cache

import (
	"context"
	"time"

	"github.com/go-nearside/nearside/internal/servertime"
	"github.com/go-nearside/nearside/invalidation"
)

// This file has all uses of the parts of the bus that only the cache needs. The methods require a bus.

// message is published by the script that makes its change. Redis.send ends it.
type message = invalidation.Outgoing

// keysMessage returns a message that invalidates some keys.
func (r *Redis) keysMessage(name string, keys ...string) message { return r.Bus.Prepare(name, keys...) }

// allMessage returns a message that invalidates every key.
func (r *Redis) allMessage(name string) message { return r.Bus.PrepareAll(name) }

// wakeMessage returns a hint to look at some keys again, which may be lost.
func (r *Redis) wakeMessage(name string, keys ...string) message {
	return r.Bus.PrepareWake(name, keys...)
}

// route returns the argument with which a script on a key publishes m. It is m.Channel unless the message is merged.
func (r *Redis) route(ctx context.Context, m *message, key string) string {
	if !r.Topology.Clustered {
		return m.Route("", 1)
	}
	tag, primaries := r.Read.PrimaryTagOf(ctx, key)
	if tag == "" {
		return m.Channel
	}
	return m.Route(tag, primaries)
}

// Channel returns the Redis channel of the messages.
func (r *Redis) Channel() string { return r.wakeMessage("").Channel }

// OnRemoval returns an inline handler that passes each invalidation to receive. No keys means everything.
func OnRemoval(receive func(keys []string, removal Removal)) invalidation.Handler {
	detailed := func(keys []string, detail uint64) { receive(parseRemoval(keys, detail)) }
	return invalidation.Handler{Inline: true, Detailed: detailed}
}

// WithWake returns a handler that also passes the keys of such hints to wake.
func WithWake(handler invalidation.Handler, wake func(keys []string)) invalidation.Handler {
	handler.Wake = wake
	return handler
}

// WithClock returns a configuration whose heartbeats also update the estimate of the server's clock.
func WithClock(config invalidation.Config, clock *servertime.Clock) invalidation.Config {
	config.ServerTime = func(server, sent, answered time.Time) {
		clock.Observe(servertime.FromWall(server), clock.At(sent), clock.At(answered))
	}
	return config
}
