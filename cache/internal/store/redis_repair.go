package store

import (
	"context"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/transport"
)

// RepairName returns the bus name under which the repairs of a cache are announced. Those with the cutoff OnlyLoaded
// delete less, so they are separate. No cache has such a name, and older releases ignore it.
func RepairName(cache string, onlyLoaded bool) string {
	if onlyLoaded {
		return "\x00repaired loads:" + cache
	}
	return "\x00repaired:" + cache
}

func (s *redisStore) ClaimRepair(ctx context.Context, send Sender, onlyLoaded bool, ttl time.Duration) bool {
	claim := transport.NewCommand(ctx, "set", s.RepairKey(onlyLoaded), "", "nx", "px", transport.Millis(ttl))
	tripErr := send(ctx, claim)
	return resultOf(claim, tripErr) != redis.Nil // an error must not prevent the repair
}

// AnnounceRepair ignores errors, because other processes then only repeat the deletes.
func (s *redisStore) AnnounceRepair(ctx context.Context, send Sender, physical []string, onlyLoaded bool, ttl time.Duration) {
	commands := []*transport.Command{transport.NewCommand(ctx, "set", s.RepairKey(onlyLoaded), "", "px", transport.Millis(ttl))}
	for from := 0; from < len(physical) && s.redis.Bus != nil; {
		to := inOneMessage(physical, from)
		m := s.redis.wakeMessage(RepairName(s.Name, onlyLoaded), physical[from:to]...)
		commands = append(commands, transport.NewCommand(ctx, "publish", m.Channel, m.Payload))
		from = to
	}
	_ = send(ctx, commands...)
}
