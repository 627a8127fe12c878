package redistest

import (
	"cmp"
	"context"
	"crypto/sha1"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
)

// ShiftedClock is a go-redis hook that makes the clock of a real server appear to be ahead or behind. It rewrites the
// calls of TIME in scripts, and the replies to the command. Relative TTLs are unaffected. All clients of the server need it.
type ShiftedClock struct {
	by      time.Duration
	digests sync.Map // of the rewritten scripts, by that of the original
}

// NewShiftedClock returns a hook that adds a duration to the server's time.
func NewShiftedClock(by time.Duration) *ShiftedClock { return &ShiftedClock{by: by} }

// DialHook does nothing.
func (*ShiftedClock) DialHook(next redis.DialHook) redis.DialHook { return next }

// ProcessHook shifts the time of one command.
func (c *ShiftedClock) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		c.rewrite(cmd)
		defer c.shiftReply(cmd)
		return next(ctx, cmd)
	}
}

// ProcessPipelineHook shifts the time of each command.
func (c *ShiftedClock) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		for _, cmd := range cmds {
			c.rewrite(cmd)
			defer c.shiftReply(cmd)
		}
		return next(ctx, cmds)
	}
}

const shiftedTime = `local function shiftedTime()
  local t = redis.call('TIME')
  t = t[1] * 1000000 + t[2] + (%d)
  return {string.format('%%.0f', math.floor(t / 1000000)), string.format('%%.0f', t %% 1000000)}
end
`

func (c *ShiftedClock) rewrite(cmd redis.Cmder) {
	if cmd.Name() != "eval" && cmd.Name() != "evalsha" {
		return
	}
	args := cmd.Args()
	script, isText := args[1].(string)
	if !isText {
		script = *args[1].(*string)
	}

	if cmd.Name() == "evalsha" {
		digest, _ := c.digests.Load(script)
		args[1] = cmp.Or(digest, any(strings.Repeat("0", len(script)))) // the server may have the original
		return
	}
	rewritten := fmt.Sprintf(shiftedTime, c.by.Microseconds()) + strings.ReplaceAll(script, "redis.call('TIME')", "shiftedTime()")
	c.digests.Store(fmt.Sprintf("%x", sha1.Sum([]byte(script))), fmt.Sprintf("%x", sha1.Sum([]byte(rewritten))))
	args[1] = rewritten
}

func (c *ShiftedClock) shiftReply(cmd redis.Cmder) {
	generic, ok := cmd.(*redis.Cmd)
	if !ok || cmd.Name() != "time" {
		return
	}
	if parts, _ := generic.Int64Slice(); len(parts) == 2 {
		shifted := parts[0]*1e6 + parts[1] + c.by.Microseconds()
		generic.SetVal([]any{shifted / 1e6, shifted % 1e6})
	}
}
