package transport

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// Durability is what a write waits for after the primary has applied it. The zero value waits for nothing.
type Durability struct {
	Replicas int  // that must have received it
	Fsync    bool // the primary and those replicas must also have synced their append-only files
}

var errRedirected = errors.New("the command was redirected to another node")

// command returns WAIT or WAITAOF.
func (d Durability) command(ctx context.Context, timeout time.Duration) *Command {
	if d.Fsync {
		return NewCommand(ctx, "waitaof", 1, d.Replicas, Millis(timeout))
	}
	return NewCommand(ctx, "wait", d.Replicas, Millis(timeout))
}

// shortfall returns an error unless the reply to a command of d confirms it.
func (d Durability) shortfall(wait *Command) error {
	if err := wait.Err(); err != nil {
		return fmt.Errorf("%s: %w", wait.Name(), err)
	}
	replicas, _ := wait.Int64()
	if d.Fsync {
		counts, _ := wait.Int64Slice()
		if len(counts) != 2 || counts[0] == 0 {
			return errors.New("the primary did not sync its append-only file in time")
		}
		replicas = counts[1]
	}
	if replicas < int64(d.Replicas) {
		return fmt.Errorf("%d of %d replicas confirmed it in time", replicas, d.Replicas)
	}
	return nil
}

// DoDurably is like DoEssential, but also waits for up to half of the budget until the writes are durable, and sets
// the Shortfall of each command for which that is not confirmed. It needs a topology that is Clustered or SingleAddress.
func (c *Client) DoDurably(ctx context.Context, d Durability, cmds ...*Command) error {
	if err := ctx.Err(); err != nil || len(cmds) == 0 {
		return err
	}
	if !c.Clustered() {
		return c.root.doDurably(ctx, d, cmds)
	}
	c.awaitDiscovery(ctx)

	began := time.Now()
	return c.perNode(ctx, len(cmds), func(i int) string { return cmds[i].Key() }, func(q *queue, indexes []int) error {
		part := pick(cmds, indexes)
		routed := part // they must pass through go-redis's routing, which WAIT cannot follow
		if q != c.root {
			err := q.doDurably(ctx, d, part)
			c.server.observe(err)
			if err != nil {
				return err
			}
			routed = c.redirected(part)
		}
		c.follow(ctx, began, routed, essential)
		for _, cmd := range routed {
			cmd.Shortfall = errRedirected
		}
		return nil
	})
}

// doDurably sends commands and the wait for them on one connection, because WAIT covers only the writes of its own. It
// bypasses the queue, whose other calls would wait too.
func (q *queue) doDurably(ctx context.Context, d Durability, cmds []*Command) error {
	if q.breaker.rejects(q.budget, essential) {
		setErr(cmds, ErrBreakerOpen)
		return ErrBreakerOpen
	}
	wait := d.command(ctx, q.budget/2) // an idle Redis notices the timeout up to 100 ms late
	pipeline := append(selfContained(ctx, cmds), wait)

	began := time.Now()
	err := q.runner.Do(ctx, pipeline...)
	q.breaker.record(began, cmds[0].Key(), outcome(err, pipeline))
	q.breaker.recordCall(essential, err, pipeline)
	if err != nil {
		setErr(cmds, err)
		return err
	}
	for i, cmd := range cmds {
		cmd.setResult(pipeline[i])
		cmd.Shortfall = d.shortfall(wait)
	}
	return nil
}

// selfContained returns copies of commands that load their scripts, so that none has to be repeated after the wait.
func selfContained(ctx context.Context, cmds []*Command) (copies []*Command) {
	loaded := map[*Script]bool{nil: true}
	for _, cmd := range cmds {
		if loaded[cmd.script] {
			copies = append(copies, cmd.Copy(ctx))
			continue
		}
		loaded[cmd.script] = true
		copies = append(copies, cmd.withSource(ctx))
	}
	return copies
}
