package store

import (
	"context"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/transport"
)

// RepairName returns the bus name under which the repairs of a cache are announced. Processes without a loader
// delete less, so theirs are separate. No cache has such a name, and older releases ignore it.
func RepairName(cache string, onlyCopies bool) string {
	if onlyCopies {
		return "\x00repaired loads:" + cache
	}
	return "\x00repaired:" + cache
}

func (s *redisStore) ClaimRepair(ctx context.Context, send Sender, ttl time.Duration) bool {
	claim := transport.NewCommand(ctx, "set", s.RepairKey(s.OnlyCopies), "", "nx", "px", transport.Millis(ttl))
	return send(ctx, claim) != nil || claim.Err() != redis.Nil // an error must not prevent the repair
}

// AnnounceRepair ignores errors, because other processes then only repeat the deletes.
func (s *redisStore) AnnounceRepair(ctx context.Context, send Sender, physical []string, ttl time.Duration) {
	commands := []*transport.Command{transport.NewCommand(ctx, "set", s.RepairKey(s.OnlyCopies), "", "px", transport.Millis(ttl))}
	for from := 0; from < len(physical) && s.redis.Bus != nil; {
		to := inOneMessage(physical, from)
		m := s.redis.Bus.PrepareWake(RepairName(s.Name, s.OnlyCopies), physical[from:to]...)
		commands, from = append(commands, transport.NewCommand(ctx, "publish", m.Channel, m.Payload)), to
	}
	_ = send(ctx, commands...)
}
