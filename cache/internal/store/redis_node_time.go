package store

import (
	"context"

	"github.com/go-nearside/nearside/internal/servertime"
	"github.com/go-nearside/nearside/internal/transport"
)

// An entry must not count as a miss only because the estimate of the server's clock is wrong. In three cases, it is therefore
// read again together with the clock of its node, unless a lease script follows that does the same:
//
//   - There is no estimate, or the entry contradicts it, as after a failover.
//   - It may be the only copy, and the estimate leaves its expiry open. The existence of the key is not quite enough,
//     because a lease or StaleTTL can make the key outlive the value.
//   - It is authoritative, and seems older than a pending replay. If a server whose clock is behind has taken over, it may be
//     newer all the same, and the replay will spare it; see Cutoff.Replayed.

// dependsOnNodeTime reports whether a found entry is one of those cases.
func (s *redisStore) dependsOnNodeTime(r *Request) bool {
	switch {
	case s.Authoritative:
		olderThanReplay := r.Cutoff.Replayed != 0 && r.Cutoff.mayRemove(&r.frame)
		return !r.unexpired() || olderThanReplay
	case s.OnlyCopies:
		return !r.fresh()
	}
	return !r.ServerTime.Known || r.fromFuture()
}

// rereadWithNodeTime repeats the reads that depend on the clock of their node.
func (s *redisStore) rereadWithNodeTime(ctx context.Context, requests []*Request) {
	var undecided []*Request
	for _, r := range requests {
		if r.needsNodeTime {
			undecided = append(undecided, r)
		}
	}

	transport.InBatches(len(undecided), func(from, to int) error {
		commands := make([]*transport.Command, to-from)
		for i, r := range undecided[from:to] {
			commands[i] = readScript.Command(ctx, s.keyOf(r))
		}
		sent, err := s.redis.send(ctx, s.redis.Read.Do, commands, nil)
		if err != nil {
			return err
		}
		for i, r := range undecided[from:to] {
			s.setTimedReply(ctx, r, commands[i], sent)
		}
		return nil
	})
}

// setTimedReply sets a request's Lookup from the reply of lua/read.lua.
func (s *redisStore) setTimedReply(ctx context.Context, r *Request, c *transport.Command, sent servertime.Client) {
	reply, err := s.redis.nodeReply(ctx, c, sent)
	if err != nil {
		return
	}
	r.stored, _ = reply[len(reply)-1].(string)
	r.exists = reply[0] == int64(1)
	if !r.exists {
		r.Lookup = Lookup{State: StateMiss, Empty: true}
		return
	}

	s.interpret(r, c.Key(), r.stored)
	if r.State != StateFound {
		return
	}
	r.ServerTime = s.redis.Clock.ReadingOf(timeIn(reply), sent)
	expired := r.frame.FreshUntil <= r.ServerTime.Earliest
	outlivesTTL := r.fromFuture() && !s.OnlyCopies // the clock was set back, which is no reason to lose an only copy
	if expired || outlivesTTL {
		s.classifyExpired(&r.Lookup)
		return
	}

	cutoff := r.Cutoff
	onlyReplayed := s.Authoritative && cutoff.Exact() && cutoff.Replayed != 0
	if onlyReplayed {
		cutoff = cutoff.dated(sent, r.ServerTime.Earliest) // as for the delete itself
	}
	if cutoff.mayRemove(&r.frame) {
		r.Lookup = Lookup{}
	}
}
