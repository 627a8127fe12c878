package transport

import (
	"context"
	"errors"
	"slices"
)

// Mergeable declares that calls of a single-key script can be merged into one call, and returns the
// script. The merged call has the keys of all calls, followed by all their arguments. Its reply must be
// a flat array with one of these for each call:
//
//   - a count and that many elements, which together are the reply that the call would get alone;
//   - -1, if the call failed without any effect. It is then sent alone, to obtain its error.
func (s *Script) Mergeable() *Script {
	s.mergeable = true
	return s
}

// maxMerged limits how long one script blocks the server.
const maxMerged = 128

// CanMerge reports whether all commands call the same mergeable script.
func CanMerge(cmds []*Command) bool {
	script := cmds[0].script
	return script != nil && script.mergeable && !slices.ContainsFunc(cmds, func(c *Command) bool { return c.script != script })
}

// SendMerged is Send for commands that CanMerge accepts and whose keys are on one server. It passes
// the error of each merged call to observe.
func (r *Runner) SendMerged(ctx context.Context, cmds []*Command, observe func(error)) error {
	ctx, cancel := context.WithTimeout(ctx, r.budget)
	defer cancel()
	var merged, alone []*Command
	for part := range slices.Chunk(cmds, maxMerged) {
		merged = append(merged, merge(ctx, part))
	}
	if err := r.Send(ctx, merged); err != nil {
		return err
	}
	for i, m := range merged {
		observe(m.Err())
		alone = append(alone, m.split(cmds[i*maxMerged:][:m.keys])...)
	}
	if len(alone) == 0 {
		return nil
	}
	if err := r.Send(ctx, alone); err != nil {
		for _, c := range alone {
			c.SetErr(err) // the other commands keep their replies
		}
	}
	return nil
}

func merge(ctx context.Context, cmds []*Command) *Command {
	keys, args := make([]string, len(cmds)), make([]string, 0, len(cmds)*(len(cmds[0].texts)-1))
	for i, c := range cmds {
		keys[i], args = c.texts[0], append(args, c.texts[1:]...)
	}
	return cmds[0].script.CommandOf(ctx, keys, args...)
}

var errMergedReply = errors.New("unexpected reply to a merged script call")

// split distributes the result of a merged call, and returns the commands that have to be sent alone.
func (c *Command) split(cmds []*Command) (alone []*Command) {
	reply, err := c.Slice()
	if IsCrossSlot(err) || Classify(err) == Denied { // the script did not run, possibly because of one key
		return cmds
	}
	for _, cmd := range cmds {
		n, ok := int64(0), false
		if err == nil && len(reply) > 0 {
			n, ok = reply[0].(int64)
		}
		if err == nil && (!ok || n < -1 || n >= int64(len(reply))) {
			err = errMergedReply
		}
		switch {
		case err != nil:
			cmd.SetErr(err)
		case n == -1:
			alone, reply = append(alone, cmd), reply[1:]
		default:
			cmd.SetVal(reply[: n+1 : n+1])
			reply = reply[n+1:]
		}
	}
	return alone
}
