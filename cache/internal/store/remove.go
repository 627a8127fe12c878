package store

import (
	"cmp"
	"context"
	"slices"

	"github.com/go-nearside/nearside/internal/transport"
	"github.com/go-nearside/nearside/invalidation"
)

// Remove deletes one batch of keys, including their leases, and publishes the invalidation. cutoffs is nil or
// has one element per key. It returns an outcome per key, or the error of the round trip. ErrUnpublished
// means that the key was deleted but other processes were not notified.
func (r *Tier) Remove(ctx context.Context, do Sender, physical []string, cutoffs []Cutoff) (perKey []Outcome, err error) {
	perKey = make([]Outcome, len(physical))
	if r.ReplicaLag > 0 {
		marked, err := r.Mark(ctx, do, physical)
		if err != nil {
			return nil, err
		}
		for i := range perKey {
			perKey[i].Err = marked[i]
		}
	}
	if r.link.Offline != nil {
		r.link.Offline.remove(physical)
		return perKey, nil
	}
	split := alone
	if len(physical) > 1 && r.link.Single {
		if safe, err := r.link.MultiKey.Safe(ctx, do, r.Prefix); err != nil {
			r.link.CountError(err, "evalsha")
			return nil, err
		} else if safe {
			split = inOneMessage
		}
	}
	if err := r.removeTrip(ctx, do, physical, cutoffs, perKey, split); err != nil {
		return nil, err
	}
	return perKey, nil
}

// removeTrip deletes keys in one round trip. last returns the end of the keys that share a command.
func (r *Tier) removeTrip(ctx context.Context, do Sender, physical []string, cutoffs []Cutoff, outcomes []Outcome, last func(physical []string, from int) int) error {
	var commands []*transport.Command
	var messages []invalidation.Outgoing
	var ends []int // of the keys of each command
	now := r.link.Clock.Now()
	for from := 0; from < len(physical); {
		to := last(physical, from)
		m := r.message(PublishAlways, physical[from:to]...)
		args := []string{m.Channel, m.Payload}
		for i := from; i < to && cutoffs != nil; i++ {
			args = cutoffs[i].appendArgs(args, now)
		}
		commands = append(commands, deleteScript.CommandOf(ctx, physical[from:to], args...))
		messages, ends, from = append(messages, m), append(ends, to), to
	}
	sent, err := r.link.send(ctx, do, commands, messages)
	if err != nil {
		return err
	}
	if len(commands) < len(physical) && slices.ContainsFunc(commands, refusesKeys) {
		for _, c := range commands {
			r.link.MultiKey.Observe(c.Err())
		}
		return r.removeTrip(ctx, do, physical, cutoffs, outcomes, alone)
	}
	from := 0
	for i, c := range commands {
		reply, err := r.link.reply(c, sent, 2)
		var ran int64
		if err == nil {
			ran, err = reply[1].(int64), r.published(reply)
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

// refusesKeys reports whether Redis has refused a command for its keys: they are in several slots, though the client is
// none of a cluster, or the user may not use one of them.
func refusesKeys(c *transport.Command) bool {
	return transport.IsCrossSlot(c.Err()) || transport.Classify(c.Err()) == transport.Denied
}

// muchText is how many bytes the keys of one message may have. A message of the bus may have twice as many.
const muchText = 32 << 10

func alone(_ []string, from int) (to int) { return from + 1 }

// inOneMessage returns the end of the keys that go in one message.
func inOneMessage(physical []string, from int) (to int) {
	to = from + 1
	for bytes := len(physical[from]); to < len(physical) && bytes+len(physical[to]) <= muchText; to++ {
		bytes += len(physical[to])
	}
	return to
}
