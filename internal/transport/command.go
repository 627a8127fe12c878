package transport

import (
	"context"
	"strconv"
	"time"

	"github.com/redis/go-redis/v9"
)

// Command is a Redis command that go-redis never retries.
type Command struct {
	Cmd
	// Shortfall is set by Client.DoDurably if the command has run, but is not known to be durable.
	Shortfall error
	harmless  bool // see Repeatable
	// These are set only for a script call.
	script *Script
	keys   int
	texts  []string // the keys, followed by the arguments
}

// Cmd is the part of a *redis.Cmd that the library uses. The type itself would slow down the builds of applications; see [Calls].
type Cmd interface {
	Name() string
	Args() []any
	Err() error
	Val() any
	Text() (string, error)
	Int64() (int64, error)
	Slice() ([]any, error)
	Int64Slice() ([]int64, error)
	StringSlice() ([]string, error)
	SetErr(error)
	SetVal(any)
}

// unretried is the Cmd of every Command.
type unretried struct{ *redis.Cmd }

// NoRetry tells go-redis not to resend the command, alone or in a pipeline.
func (unretried) NoRetry() bool { return true }

// cmderOf returns the command to pass to go-redis.
func cmderOf(c *Command) redis.Cmder { return c.Cmd.(redis.Cmder) }

// NewCommand returns a command. The first argument is its name, and the second, if any, is its key.
func NewCommand(ctx context.Context, args ...any) *Command {
	return &Command{Cmd: unretried{redis.NewCmd(ctx, args...)}}
}

func commandPerKey(ctx context.Context, name string, keys []string, args ...any) []*Command {
	cmds := make([]*Command, len(keys))
	for i, key := range keys {
		cmds[i] = NewCommand(ctx, append([]any{name, key}, args...)...)
	}
	return cmds
}

// Key returns the command's first key, or "" if it has none.
func (c *Command) Key() string {
	if c.script != nil {
		return c.texts[0]
	}
	if args := c.Args(); len(args) > 1 {
		switch key := args[1].(type) {
		case string:
			return key
		case *string:
			return *key
		}
	}
	return ""
}

// Label names the command in logs.
func (c *Command) Label() string {
	if c.script != nil {
		return "evalsha or eval of the script " + c.script.name
	}
	return c.Name()
}

// Copy returns the same command without its result.
func (c *Command) Copy(ctx context.Context) *Command {
	if c.script != nil {
		return c.script.command(ctx, "evalsha", &c.script.sha, c.keys, nil, c.texts)
	}
	copied := NewCommand(ctx, c.Args()...)
	copied.harmless = c.harmless
	return copied
}

// withSource returns a copy of a script call that also loads the script.
func (c *Command) withSource(ctx context.Context) *Command {
	return c.script.command(ctx, "eval", &c.script.source, c.keys, nil, c.texts)
}

func (c *Command) setResult(from *Command) {
	c.SetVal(from.Val())
	c.SetErr(from.Err())
}

func setErr(cmds []*Command, err error) {
	for _, c := range cmds {
		c.SetErr(err)
	}
}

// dereferenceArgs replaces pointer arguments with their strings, for hooks that inspect them.
func (c *Command) dereferenceArgs() {
	for i, arg := range c.Args() {
		if text, ok := arg.(*string); ok {
			c.Args()[i] = *text
		}
	}
}

// Repeatable declares that the command may run twice with its arguments, and returns it.
func (c *Command) Repeatable() *Command {
	c.harmless = true
	return c
}

// repeatable reports whether the command may run twice.
func (c *Command) repeatable() bool {
	if c.script != nil {
		return c.script.repeatable
	}
	switch c.Name() {
	case "get", "mget", "strlen", "getrange", "del", "unlink", "publish", "time", "info", "ping", "cluster", "client":
		return true
	}
	return c.harmless
}

func (c *Command) failed() bool { return c.Err() != nil && c.Err() != redis.Nil }

// brokeConn reports whether the command's error makes go-redis discard the connection.
func (c *Command) brokeConn() bool {
	if !c.failed() {
		return false
	}
	return !isReply(c.Err()) || c.reachedReplica() || redis.HasErrorPrefix(c.Err(), "MOVED")
}

// foundConnClosed reports whether the server or a proxy had closed the command's connection.
func (c *Command) foundConnClosed() bool { return isConnClosed(c.Err()) }

// reachedReplica reports whether the command was refused by a replica, and so has written nothing.
func (c *Command) reachedReplica() bool { return c.failed() && redis.IsReadOnlyError(c.Err()) }

// scriptMissing reports whether a script call did not run because the server lacks the script.
func (c *Command) scriptMissing() bool {
	return c.script != nil && c.failed() && redis.HasErrorPrefix(c.Err(), "NOSCRIPT")
}

// Millis formats a duration as a number of milliseconds, rounded up.
func Millis(d time.Duration) string {
	return strconv.FormatInt(int64((d+time.Millisecond-1)/time.Millisecond), 10)
}
