package store

import (
	"cmp"
	"context"
	"slices"

	"github.com/go-nearside/nearside/internal/transport"
)

func (s *redisStore) Delete(ctx context.Context, send Sender, physical []string, cutoffs []Cutoff) (perKey []Outcome, err error) {
	perKey = make([]Outcome, len(physical))
	if s.ReplicaLag > 0 {
		marked, err := s.mark(ctx, send, physical)
		if err != nil {
			return nil, err
		}
		for i := range perKey {
			perKey[i].Err = marked[i]
		}
	}
	if slices.ContainsFunc(cutoffs, Cutoff.undated) {
		cutoffs, err = s.date(ctx, send, physical, cutoffs, perKey)
		if err != nil {
			return nil, err
		}
	}

	split := oneKey
	if len(physical) > 1 && s.redis.Topology.SingleAddress {
		safe, err := s.redis.Topology.MultiKey.Safe(ctx, send, s.Prefix)
		if err != nil {
			s.redis.CountError(err, "evalsha")
			return nil, err
		}
		if safe {
			split = inOneMessage
		}
	}
	if err := s.sendDeletes(ctx, send, physical, cutoffs, perKey, split); err != nil {
		return nil, err
	}
	return perKey, nil
}

// date converts the cutoffs that lack a server time, by asking the node of each key for it. A delete that carried only
// an age would remove later values if the network delayed it, whereas a delayed question just times out.
func (s *redisStore) date(ctx context.Context, send Sender, physical []string, cutoffs []Cutoff, outcomes []Outcome) ([]Cutoff, error) {
	var commands []*transport.Command
	var indexes []int
	for i, cutoff := range cutoffs {
		if cutoff.undated() {
			commands = append(commands, deleteScript.Command(ctx, s.ProbeKey(physical[i]), "", ""))
			indexes = append(indexes, i)
		}
	}
	now := s.redis.Clock.Now()
	sent, err := s.redis.send(ctx, send, commands, nil)
	if err != nil {
		return nil, err
	}
	cutoffs = slices.Clone(cutoffs)
	for n, i := range indexes {
		reply, err := s.redis.reply(commands[n], sent, 2)
		if err != nil {
			cutoffs[i] = OnlyLoaded // the retry deletes the rest
			outcomes[i].Err = err
			continue
		}
		cutoffs[i] = Cutoff{Server: cutoffs[i].applied(now, reply[1].(int64))}
	}
	return cutoffs, nil
}

// sendDeletes deletes keys in one round trip. last returns the end of the keys that share a command.
func (s *redisStore) sendDeletes(ctx context.Context, send Sender, physical []string, cutoffs []Cutoff, outcomes []Outcome, last func(physical []string, from int) int) error {
	var commands []*transport.Command
	var messages []message
	var ends []int // of the keys of each command
	now := s.redis.Clock.Now()
	for from := 0; from < len(physical); {
		to := last(physical, from)
		m := s.newMessage(publishAlways, physical[from:to]...)
		args := []string{m.Channel, m.Payload}
		if cutoffs != nil {
			for _, cutoff := range cutoffs[from:to] {
				args = cutoff.appendArgs(args, now)
			}
		}
		commands = append(commands, deleteScript.CommandOf(ctx, physical[from:to], args...))
		messages = append(messages, m)
		ends = append(ends, to)
		from = to
	}

	sent, err := s.redis.send(ctx, send, commands, messages)
	if err != nil {
		return err
	}
	if len(commands) < len(physical) && slices.ContainsFunc(commands, refusesKeys) {
		for _, c := range commands {
			s.redis.Topology.MultiKey.Observe(c.Err())
		}
		return s.sendDeletes(ctx, send, physical, cutoffs, outcomes, oneKey)
	}
	from := 0
	for i, c := range commands {
		reply, err := s.redis.reply(c, sent, 2)
		var ran int64
		if err == nil {
			ran = reply[1].(int64)
			err = s.published(reply)
		}
		for ; from < ends[i]; from++ {
			outcomes[from] = Outcome{Err: cmp.Or(outcomes[from].Err, err), At: ran}
			if cutoffs != nil {
				outcomes[from].At = cutoffs[from].applied(now, ran)
			}
		}
	}
	return nil
}

// AcceptsDeletes deletes a key that never exists in the slot of each. A server can answer reads but refuse or delay writes, as
// when it lacks replicas or is paused for a failover.
func (s *redisStore) AcceptsDeletes(ctx context.Context, physical []string) bool {
	if len(physical) == 0 {
		return true
	}
	commands := make([]*transport.Command, len(physical))
	for i, key := range physical {
		commands[i] = deleteScript.Command(ctx, s.ProbeKey(key), "", "")
	}
	if err := s.runScripts(ctx, commands); err != nil {
		return false
	}
	return !slices.ContainsFunc(commands, func(c *transport.Command) bool { return c.Err() != nil })
}

// refusesKeys reports whether Redis rejected a multi-key command because a proxy has its keys in several slots, or
// because the ACL denies one of them.
func refusesKeys(c *transport.Command) bool {
	return transport.IsCrossSlot(c.Err()) || transport.Classify(c.Err()) == transport.Denied
}

// maxMessageKeyBytes limits the keys of one message to half of what the bus accepts.
const maxMessageKeyBytes = 32 << 10

func oneKey(_ []string, from int) (to int) { return from + 1 }

// inOneMessage returns the end of the keys that go in one message.
func inOneMessage(physical []string, from int) (to int) {
	to = from + 1
	for bytes := len(physical[from]); to < len(physical) && bytes+len(physical[to]) <= maxMessageKeyBytes; to++ {
		bytes += len(physical[to])
	}
	return to
}
