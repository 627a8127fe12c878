package store

import (
	"context"
	"math"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/transport"
)

// Recent versions of Redis and Valkey have SET with IFEQ, a compare-and-set that costs the server less than a script. It can
// replace a lease whose bytes are known. A waiter, a renewal or a delete changes those, and the script then decides.

// probeSwapEvery lets a process notice an upgraded server.
const probeSwapEvery = 10 * time.Minute

// swapSupport tracks whether the server has SET with IFEQ.
type swapSupport struct {
	confirmed atomic.Bool
	nextProbe atomic.Int64 // on the client's clock
}

// DisableSwap makes all fills use scripts, for tests that count commands.
func (r *Redis) DisableSwap() {
	r.swap.nextProbe.Store(math.MaxInt64)
	r.swap.confirmed.Store(false)
}

// maySwap reports whether a fill can use swapCommand.
func (s *redisStore) maySwap(fill *Fill) bool {
	return fill.Request.Granted.frame != "" && s.redis.swap.confirmed.Load()
}

func swapCommand(ctx context.Context, fill *Fill, f *Frame) *transport.Command {
	return transport.NewCommand(ctx, "set", f.Key, f.text(), "ifeq", fill.Request.Granted.frame, "px", transport.Millis(fill.TTL+fill.Stale))
}

// swapped handles the reply to a swapCommand, and reports false if the script must repeat the fill.
func (s *redisStore) swapped(fill *Fill, c *transport.Command) bool {
	switch err := c.Err(); {
	case err == nil:
		s.Counters.Fills.Add(1)
		fill.Err = nil
	case err == redis.Nil, transport.Classify(err) == transport.WrongType:
		return false
	case transport.Classify(err) == transport.Reply: // a failover may have led to an older server
		s.redis.swap.confirmed.Store(false)
		return false
	default:
		s.redis.CountError(err, "set")
		s.Counters.FillErrors.Add(1)
		fill.Err = err
	}
	return true
}

// appendSwapProbe appends a probe if one is due. The server has the feature if the comparison fails. If a proxy
// ignores the comparison, the probe only removes the key.
func (s *redisStore) appendSwapProbe(ctx context.Context, commands []*transport.Command, key string) []*transport.Command {
	support, now := &s.redis.swap, s.redis.Clock.Now()
	due := support.nextProbe.Load()
	if support.confirmed.Load() || now < due || !support.nextProbe.CompareAndSwap(due, now+int64(probeSwapEvery)) {
		return commands
	}
	return append(commands, transport.NewCommand(ctx, "set", key, "", "ifeq", "probe", "px", "1"))
}
