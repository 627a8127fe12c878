package store

import (
	"context"
	"errors"
	"time"

	"github.com/go-nearside/nearside/cache/internal/keys"
	"github.com/go-nearside/nearside/internal/servertime"
	"github.com/go-nearside/nearside/internal/transport"
)

// A command that must not run late carries a deadline on the clock of its key's node. The nodes of a cluster can have
// different clocks, so each has its own estimate for that purpose.

var errNoServerTime = errors.New("the server's time is unknown")

// ClockOf returns the estimate of the clock of a key's node.
func (r *Redis) ClockOf(ctx context.Context, key string) *servertime.Clock {
	node := r.Read.NodeOf(ctx, key)
	if node == "" {
		return r.Clock
	}
	clock, known := r.nodeClocks.Load(node)
	if !known {
		clock, _ = r.nodeClocks.LoadOrStore(node, r.Clock.Fork())
	}
	return clock.(*servertime.Clock)
}

// nodeReply is Redis.reply for a script whose time also updates the clock of its node.
func (r *Redis) nodeReply(ctx context.Context, c *transport.Command, sent servertime.Client) ([]any, error) {
	reply, err := r.reply(c, sent, 2)
	if err == nil && r.Topology.Clustered {
		r.ClockOf(ctx, c.Key()).Observe(timeIn(reply), sent, r.Clock.Now())
	}
	return reply, err
}

// nodeTime is the time of a key's node, or why it is unknown.
type nodeTime struct {
	servertime.Reading
	err error
}

// deadline returns the time on the node's clock after which a call that begins now has certainly timed out.
func (t *nodeTime) deadline(budget time.Duration) servertime.Server { return t.Latest.Add(budget) }

// nodeTimes returns the current time on the node of each key. It asks the nodes whose clocks are not known to within the
// timeout of a write.
func (r *Redis) nodeTimes(ctx context.Context, send Sender, layout *keys.Layout, physical []string) []nodeTime {
	clocks := make([]*servertime.Clock, len(physical))
	var unknown []string
	asked := map[*servertime.Clock]int{} // the index in unknown
	for i, key := range physical {
		clocks[i] = r.ClockOf(ctx, key)
		at := clocks[i].Reading()
		precise := at.Known && at.Latest.Sub(at.Earliest) <= r.Write.Budget()
		if _, listed := asked[clocks[i]]; !precise && !listed {
			asked[clocks[i]] = len(unknown)
			unknown = append(unknown, key)
		}
	}
	answers := r.askTimes(ctx, send, layout, unknown)

	times := make([]nodeTime, len(physical))
	for i, clock := range clocks {
		times[i].Reading = clock.Reading()
		n, wasAsked := asked[clock]
		switch {
		case wasAsked && answers[n].err != nil:
			times[i].err = answers[n].err
		case wasAsked && !times[i].Known: // a failover has been noticed since, or the node has been discovered
			times[i] = answers[n]
		case !times[i].Known:
			times[i].err = errNoServerTime
		}
	}
	return times
}

// askTimes asks the node of each key for its time. Earliest is its answer.
func (r *Redis) askTimes(ctx context.Context, send Sender, layout *keys.Layout, physical []string) []nodeTime {
	if len(physical) == 0 {
		return nil
	}
	commands := make([]*transport.Command, len(physical))
	for i, key := range physical {
		commands[i] = readScript.Command(ctx, layout.UnusedKey(key))
	}
	sent, tripErr := r.send(ctx, send, commands, nil)

	times := make([]nodeTime, len(physical))
	for i, c := range commands {
		if tripErr != nil {
			times[i].err = tripErr
			continue
		}
		reply, err := r.nodeReply(ctx, c, sent)
		times[i].err = err
		if err == nil {
			times[i].Reading = r.Clock.ReadingOf(timeIn(reply), sent)
		}
	}
	return times
}
