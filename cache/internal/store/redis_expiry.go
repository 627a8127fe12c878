package store

import (
	"context"

	"github.com/go-nearside/nearside/internal/transport"
)

// Redis decides when the value of an authoritative cache expires. The existence of its key is not quite enough, because a
// lease or StaleTTL can make the key outlive the value. If the estimate of the clock leaves a doubt, the key is therefore
// read again together with the clock of its node.

// decideExpiry repeats the reads that have found an entry whose expiry is in doubt.
func (s *redisStore) decideExpiry(ctx context.Context, requests []*Request) {
	var doubted []*Request
	for _, r := range requests {
		if r.expiryUnknown {
			doubted = append(doubted, r)
		}
	}

	transport.InBatches(len(doubted), func(from, to int) error {
		commands := make([]*transport.Command, to-from)
		for i, r := range doubted[from:to] {
			commands[i] = readScript.Command(ctx, s.keyOf(r))
		}
		sent, err := s.redis.send(ctx, s.redis.Read.Do, commands, nil)
		if err != nil {
			return err
		}
		for i, r := range doubted[from:to] {
			s.setTimedReply(ctx, r, commands[i], sent)
		}
		return nil
	})
}

// setTimedReply sets a request's Lookup from the reply of lua/read.lua.
func (s *redisStore) setTimedReply(ctx context.Context, r *Request, c *transport.Command, sent int64) {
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
	r.ServerTime = s.redis.readingOf(reply[1].(int64), sent)
	if r.frame.FreshUntil <= r.ServerTime.Earliest {
		r.Lookup = Lookup{State: StateMiss}
		return
	}
	r.hideIfPending()
}
