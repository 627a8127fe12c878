package transport

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"
)

// Mergeable declares that calls of a single-key script can be merged into one call, and returns the
// script. The merged call has the keys of all calls, followed by all their arguments. Its reply must be
// a flat array with one of these for each call:
//
//   - a count and that many elements, which together are the reply that the call would get alone;
//   - an error, which fails only that call.
//
// READONLY must fail the merged call instead, so that the connections are renewed and it is resent. It has written nothing then.
func (s *Script) Mergeable() *Script {
	s.mergeable = true
	return s
}

const (
	minMerged = 4   // fewer calls in a round trip are not worth a survey
	maxMerged = 128 // limits how long one script blocks the server
)

// merger is a queue's state for merging script calls.
type merger struct {
	enabled   bool
	prefix    string // of the keys
	surveying atomic.Bool
}

// MergeScripts lets the calls of a mergeable script that share a round trip also share one script call,
// if the client has a single server. Their keys must have the given prefix. It must be called before
// the client is used.
func (c *Client) MergeScripts(prefix string) {
	c.root.merger.enabled = c.Topology().SingleAddress
	c.root.merger.prefix = prefix
}

// mergeable reports whether there are enough commands to merge, and all call the same script, which allows that.
func mergeable(cmds []*Command) bool {
	script := cmds[0].script
	if len(cmds) < minMerged || script == nil || !script.mergeable {
		return false
	}
	return !slices.ContainsFunc(cmds, func(c *Command) bool { return c.script != script })
}

// send makes a round trip, merging the commands if possible. It never waits for the survey that merging
// requires, because that would count against the callers' budget.
func (q *queue) send(ctx context.Context, timeout time.Duration, cmds []*Command) error {
	m := &q.merger
	multiKey := &q.client.Topology().MultiKey
	if !m.enabled || !mergeable(cmds) {
		return q.runner.send(ctx, timeout, cmds)
	}
	safe, known := multiKey.Known()
	if safe {
		return q.sendMerged(ctx, timeout, cmds)
	}
	if !known && m.surveying.CompareAndSwap(false, true) {
		q.work.Go(func() {
			defer m.surveying.Store(false)
			_, _ = multiKey.Safe(context.Background(), q.client.Do, m.prefix) // after an error, a later round trip surveys again
		})
	}
	return q.runner.send(ctx, timeout, cmds)
}

func (q *queue) sendMerged(ctx context.Context, timeout time.Duration, cmds []*Command) error {
	ctx, cancel := context.WithTimeout(ctx, timeout) // for both round trips together
	defer cancel()
	var merged, alone []*Command
	for part := range slices.Chunk(cmds, maxMerged) {
		merged = append(merged, merge(ctx, part))
	}
	if err := q.runner.send(ctx, timeout, merged); err != nil {
		return err
	}
	for i, m := range merged {
		q.client.Topology().MultiKey.Observe(m.Err())
		parts := cmds[i*maxMerged:][:m.keys]
		if IsCrossSlot(m.Err()) || Classify(m.Err()) == Denied { // the script did not run, possibly because of one key
			alone = append(alone, parts...)
		} else {
			m.split(parts)
		}
	}
	if len(alone) > 0 {
		if err := q.runner.send(ctx, timeout, alone); err != nil {
			setErr(alone, err) // the other commands keep their replies
		}
	}
	return nil
}

func merge(ctx context.Context, cmds []*Command) *Command {
	keys := make([]string, len(cmds))
	args := make([]string, 0, len(cmds)*(len(cmds[0].texts)-1))
	for i, c := range cmds {
		keys[i] = c.texts[0]
		args = append(args, c.texts[1:]...)
	}
	return cmds[0].script.CommandOf(ctx, keys, args...)
}

var errMergedReply = errors.New("unexpected reply to a merged script call")

// split distributes the result of a merged call.
func (c *Command) split(cmds []*Command) {
	reply, err := c.Slice()
	if err != nil {
		setErr(cmds, err)
		return
	}
	for i, cmd := range cmds {
		n := cmd.takeReply(reply)
		if n == 0 {
			setErr(cmds[i:], errMergedReply)
			return
		}
		reply = reply[n:]
	}
}

// takeReply sets the command's result from the start of a merged reply. It returns the number of elements that it has used,
// which is 0 if the reply is malformed.
func (c *Command) takeReply(reply []any) (used int) {
	if len(reply) == 0 {
		return 0
	}
	switch first := reply[0].(type) {
	case error:
		c.SetErr(first)
		return 1
	case int64:
		if first >= 0 && first < int64(len(reply)) {
			used = 1 + int(first)
			c.SetVal(reply[:used:used])
		}
	}
	return used
}
