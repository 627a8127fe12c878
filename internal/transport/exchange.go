package transport

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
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
		renewed := r.renewals() != renewals
		err = r.resend(ctx, timeout, cmds, err, renewed)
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

// resend repeats the commands of a failed attempt where that is safe and useful. err is the error of
// that attempt, and renewed reports whether the connections have been replaced since it began.
func (r *Runner) resend(ctx context.Context, timeout time.Duration, cmds []*Command, err error, renewed bool) error {
	// retry sends the replacements that replace returns, and copies their results. It uses a verified
	// connection, because the pool may contain more closed ones.
	retry := func(replace func(*Command) *Command) {
		var originals, replacements []*Command
		for _, c := range cmds {
			if replacement := replace(c); replacement != nil {
				originals, replacements = append(originals, c), append(replacements, replacement)
			}
		}
		if len(originals) == 0 {
			return
		}
		switch next := r.attempt(ctx, timeout, replacements, true); {
		case next == nil:
			err = nil
			for i, c := range originals {
				c.setResult(replacements[i])
			}
		case err == nil || isTimeout(next) || Classify(next) == Caller:
			err = afterSend(next) // otherwise the first error remains, which shows that the commands may have run
		}
	}
	for i := 0; i < r.resends && (err == nil || isConnClosed(err)); i++ {
		retry(func(c *Command) *Command {
			if isConnClosed(c.Err()) && (c.repeatable() || strings.HasPrefix(c.Err().Error(), closedBeforeWrite)) {
				return c.Copy(ctx)
			}
			return nil
		})
	}
	if renewed && err == nil { // the address may lead to a new primary
		retry(func(c *Command) *Command {
			if c.reachedReplica() {
				return c.Copy(ctx)
			}
			return nil
		})
	}
	// The first call of a missing script loads it for the others. On a cluster that reaches only one
	// node, so the calls that fail again all carry the source.
	for _, alwaysSource := range []bool{false, true} {
		if err != nil || !slices.ContainsFunc(cmds, (*Command).scriptMissing) {
			break
		}
		loaded := map[*Script]bool{}
		retry(func(c *Command) *Command {
			switch {
			case !c.scriptMissing():
				return nil
			case loaded[c.script] && !alwaysSource:
				return c.Copy(ctx)
			}
			loaded[c.script] = true
			return c.withSource(ctx)
		})
	}
	return err
}

// closedBeforeWrite begins the error of go-redis for a connection that had already failed.
const closedBeforeWrite = "redis: Conn is in a bad state"

// attempt makes one round trip. verified requests a connection that has recently replied, which
// commands that must not run twice always get.
func (r *Runner) attempt(ctx context.Context, timeout time.Duration, cmds []*Command, verified bool) error {
	r.trips.Add(1)
	if r.pool != nil {
		return r.pool.exchange(ctx, timeout, cmds, verified || slices.ContainsFunc(cmds, func(c *Command) bool { return !c.repeatable() }))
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
		if err := p.Process(ctx, cmds[0]); !isReply(err) {
			return err
		}
		return nil
	}
	pipe := p.Pipeline()
	for _, c := range cmds {
		_ = pipe.Process(ctx, c) // only queues the command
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
