package transport

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/redis/go-redis/v9"
)

// send is like do, but runs in the calling goroutine, so it can exceed its timeout unless the runner
// is interruptible. An expired deadline of ctx is also reported as ErrBudget.
func (r *Runner) send(ctx context.Context, timeout time.Duration, cmds []*Command) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	renewals := r.renewals()
	err := r.attempt(ctx, timeout, cmds, false)
	if err != nil || slices.ContainsFunc(cmds, (*Command).failed) {
		again := resender{runner: r, ctx: ctx, timeout: timeout, cmds: cmds, err: err, renewals: renewals}
		err = again.run()
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return ErrBudget
	}
	for _, c := range cmds { // a pipeline may have been answered in part
		if errors.Is(c.Err(), context.DeadlineExceeded) {
			c.SetErr(ErrBudget)
		}
	}
	return err
}

// attempt makes one round trip. verified requests a connection that has recently replied, which
// commands that must not run twice always get.
func (r *Runner) attempt(ctx context.Context, timeout time.Duration, cmds []*Command, verified bool) error {
	r.trips.Add(1)
	return r.exchange(ctx, cmds, timeout, verified)
}

func (r *Runner) exchange(ctx context.Context, cmds []*Command, timeout time.Duration, verified bool) error {
	if r.pool != nil {
		verified = verified || slices.ContainsFunc(cmds, func(c *Command) bool { return !c.repeatable() })
		warmAfterTimeout := timeout >= r.pool.shortestBudget() && !r.noWarmUps.Load()
		return r.pool.exchange(ctx, cmds, verified, warmAfterTimeout)
	}
	for _, c := range cmds {
		c.dereferenceArgs()
	}
	return exchange(ctx, r.rdb, cmds)
}

// processor is a go-redis client or connection.
type processor interface {
	Process(ctx context.Context, cmd redis.Cmder) error
	Pipeline() redis.Pipeliner
}

// exchange sends commands and reads their replies. It returns an error only if no command got a reply.
func exchange(ctx context.Context, p processor, cmds []*Command) error {
	if len(cmds) == 1 {
		if err := p.Process(ctx, cmderOf(cmds[0])); !isReply(err) {
			return err
		}
		return nil
	}
	pipe := p.Pipeline()
	for _, c := range cmds {
		_ = pipe.Process(ctx, cmderOf(c)) // only queues the command
	}
	_, err := pipe.Exec(ctx)
	answered, last := false, true
	for _, c := range slices.Backward(cmds) {
		switch {
		case c.Err() == nil && c.Val() == nil: // go-redis sets no error if Redis rejected the handshake
			c.SetErr(cmp.Or(err, errNoReply))
		case !isReply(c.Err()) && c.Val() != nil:
			// go-redis gives the error of an interrupted pipeline even to commands whose replies it has
			// read. The last of those may be truncated, in which case its value is empty.
			if !last || !isEmpty(c.Val()) {
				c.SetErr(nil)
			}
			last = false
		}
		answered = answered || isReply(c.Err())
	}
	if answered {
		return nil
	}
	return cmds[0].Err()
}

func isEmpty(reply any) bool {
	switch v := reply.(type) {
	case string:
		return v == ""
	case []any:
		return len(v) == 0
	case map[any]any:
		return len(v) == 0
	}
	return false
}
