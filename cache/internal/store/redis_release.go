package store

import (
	"context"
	"slices"
	"time"

	"github.com/go-nearside/nearside/internal/detach"
	"github.com/go-nearside/nearside/internal/retry"
	"github.com/go-nearside/nearside/internal/transport"
)

func (s *redisStore) Abandon(ctx context.Context, held []HeldLease) {
	if len(held) == 0 {
		return
	}
	background := detach.Trace(ctx)
	end := time.Now().Add(s.LeaseTTL)
	s.redis.Deletes.Go(func() {
		if left := s.Release(background, held); len(left) > 0 {
			s.redis.Retries.Go(func() { s.releaseUntil(background, end, left) })
		}
	})
}

// transitPauses are the waits between the releases of a lease whose request may be in transit.
var transitPauses = [...]time.Duration{2 * time.Millisecond, 8 * time.Millisecond, 32 * time.Millisecond, 128 * time.Millisecond}

// releaseUntil retries releases until they are confirmed or the leases have expired, because other processes wait.
func (s *redisStore) releaseUntil(ctx context.Context, end time.Time, held []HeldLease) {
	for attempt := 0; ; attempt++ {
		pause := s.LeaseTTL / 10
		if attempt < len(transitPauses) && slices.ContainsFunc(held, func(h HeldLease) bool { return h.inTransit }) {
			pause = transitPauses[attempt]
		}
		for i := range held {
			held[i].inTransit = held[i].inTransit && attempt < len(transitPauses)-1
		}
		if !retry.Sleep(s.redis.Closing, pause) {
			return
		}
		held = s.Release(ctx, held)
		if len(held) == 0 || time.Now().After(end) {
			return
		}
	}
}

// Release also returns the leases whose requests may not have arrived yet.
func (s *redisStore) Release(ctx context.Context, held []HeldLease) (left []HeldLease) {
	answered := 0
	transport.InBatches(len(held), func(from, to int) error {
		commands := make([]*transport.Command, 0, to-from)
		for _, h := range held[from:to] {
			commands = append(commands, s.releaseCommand(ctx, &h))
		}
		if err := s.redis.runScripts(ctx, commands); err != nil {
			return err
		}
		answered = to
		for i, h := range held[from:to] {
			if !s.released(ctx, &h, commands[i]) {
				left = append(left, h)
			}
		}
		return nil
	})
	return append(left, held[answered:]...)
}

// The modes of lua/release.lua.
const (
	releaseKeep  = "keep"
	releaseClear = "clear"
)

func (s *redisStore) releaseCommand(ctx context.Context, h *HeldLease) *transport.Command {
	mode := releaseKeep
	if h.Clear {
		mode = releaseClear
	} else if h.shared { // the first holder keeps the lease, and another waiter can be elected
		return deleteScript.Command(ctx, s.HedgeKey(h.token), "", "")
	}
	m := s.publisher.newMessage(publishIfAwaited, h.key)
	return releaseScript.Command(ctx, h.key, h.token.Text(), m.Channel, m.Payload, mode)
}

// released handles the reply to a release, and reports false if that must be retried.
func (s *redisStore) released(ctx context.Context, h *HeldLease, c *transport.Command) bool {
	switch class := transport.Classify(c.Err()); class {
	case transport.OK:
		reply, _ := c.Val().([]any)
		wasThere := len(reply) > 0 && reply[0] == int64(1)
		if h.inTransit && !wasThere {
			return false
		}
	case transport.Denied, transport.Reply: // the script may never run, but a delete also revokes the lease
		unlink := transport.NewCommand(ctx, "unlink", h.key)
		tripErr := s.redis.Write.Do(ctx, unlink)
		if resultOf(unlink, tripErr) != nil {
			return class == transport.Denied // permissions do not change within the life of a lease
		}
	default:
		return false
	}
	if h.Cleared != nil {
		h.Cleared()
	}
	return true
}

// runScripts sends scripts whose replies matter only for their errors and the server's time.
func (r *Redis) runScripts(ctx context.Context, commands []*transport.Command) error {
	sent, err := r.send(ctx, r.Write.Do, commands, nil)
	if err == nil {
		for _, c := range commands {
			_, _ = r.reply(c, sent, 2)
		}
	}
	return err
}
