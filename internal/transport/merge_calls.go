package transport

import (
	"context"
	"sync/atomic"
)

// minMerged is the number of script calls in a round trip from which merging them is worth a probe.
const minMerged = 4

// merger holds a queue's knowledge of whether script calls for different keys can be merged.
type merger struct {
	prefix   string // of the keys
	multiKey *MultiKey
	probing  atomic.Bool
}

// MergeScripts lets the calls of a mergeable script that share a round trip also share one script call,
// if the client has a single server. Their keys must have the given prefix. It must be called before
// the collector is used.
func (c *Client) MergeScripts(prefix string) {
	if c.Topology().SingleAddress {
		c.every.merger = &merger{prefix: prefix, multiKey: &c.Topology().MultiKey}
	}
}

// MergingKnown reports whether the probe that MergeScripts needs has a current result.
func (c *Client) MergingKnown() (known bool) {
	if m := c.every.merger; m != nil {
		_, known = m.multiKey.Known()
	}
	return known
}

// send makes a round trip. It never waits for the probe that merging requires, because that would
// count against the callers' timeout.
func (q *queue) send(ctx context.Context, runner *Runner, cmds []*Command) error {
	m := q.merger
	if m == nil || len(cmds) < minMerged || !CanMerge(cmds) {
		return runner.Send(ctx, cmds)
	}
	safe, known := m.multiKey.Known()
	if safe {
		return runner.SendMerged(ctx, cmds, m.multiKey.Observe)
	}
	if !known && m.probing.CompareAndSwap(false, true) {
		q.group.Go(func() {
			defer m.probing.Store(false)
			send := func(ctx context.Context, cmds ...*Command) error { return q.do(ctx, cmds, false) }
			_, _ = m.multiKey.Safe(context.Background(), send, m.prefix) // after an error, a later round trip probes again
		})
	}
	return runner.Send(ctx, cmds)
}
