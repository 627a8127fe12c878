package transport

import (
	"context"
	"crypto/sha1"
	"encoding/hex"
	"strconv"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
)

// Command is one command to Redis that is never sent twice by the client.
type Command struct {
	*redis.Cmd
	script *Script  // nil for a plain command
	keys   int      // of a script's call
	texts  []string // of a script's call: the keys and the arguments
}

// NoRetry tells go-redis not to send the command again, alone or in a pipeline.
func (*Command) NoRetry() bool { return true }

// NewCommand makes a command whose first argument is its name and whose second, if any, is its key.
func NewCommand(ctx context.Context, args ...any) *Command {
	return &Command{Cmd: redis.NewCmd(ctx, args...)}
}

// Key is the key of the command, "" if it has none.
func (c *Command) Key() string {
	if c.script != nil {
		return c.texts[0]
	}
	if len(c.Args()) < 2 {
		return ""
	}
	switch key := c.Args()[1].(type) {
	case string:
		return key
	case *string:
		return *key
	}
	return ""
}

// mayRepeat reports whether the command may run twice.
func (c *Command) mayRepeat() bool {
	if c.script != nil {
		return c.script.repeatable
	}
	switch c.Name() {
	case "get", "mget", "strlen", "getrange", "del", "unlink", "publish", "time", "info", "ping", "cluster", "client":
		return true
	}
	return false
}

// swallowed reports whether the command may be sent once more since its connection was closed: it may
// run twice, or was certainly not sent.
func (c *Command) swallowed() bool {
	return brokeOff(c.Err()) && (c.mayRepeat() || neverSent(c.Err()))
}

// unfinished reports whether the command may have to be sent once more.
func (c *Command) unfinished() bool {
	err := c.Err()
	return err != nil && err != redis.Nil && (c.unknownScript() || brokeOff(err))
}

// neverSent reports whether a connection was found closed before anything was written to it.
func neverSent(err error) bool {
	return strings.HasPrefix(err.Error(), "redis: Conn is in a bad state")
}

// spoils reports whether the error of a command says that its connection is no good any more, which
// is how go-redis judges it.
func (c *Command) spoils() bool {
	err := c.Err()
	return onlyTransport(err) != nil || err != nil && err != redis.Nil && (redis.IsReadOnlyError(err) || redis.HasErrorPrefix(err, "MOVED"))
}

// Size is about how many bytes the arguments of a script's call have. Those of other commands do not count.
func (c *Command) Size() (bytes int64) {
	for _, text := range c.texts {
		bytes += int64(len(text))
	}
	return bytes
}

// Label names the command for people.
func (c *Command) Label() string {
	if c.script != nil {
		return "evalsha or eval of the script " + c.script.name
	}
	return c.Name()
}

// Copy returns the same command without its result.
func (c *Command) Copy(ctx context.Context) *Command {
	if c.script != nil {
		return c.script.call(ctx, c.keys, nil, c.texts)
	}
	return NewCommand(ctx, c.Args()...)
}

// Script is a Lua script. Scripts are values of the program: make them once.
type Script struct {
	name       string
	source     string
	sha        string
	keys       int
	repeatable bool
	mergeable  bool
}

// NewScript makes a script that takes one key from its source. The name is for people.
func NewScript(name, source string) *Script { return NewScriptOf(1, name, source) }

// NewScriptOf makes a script that takes some keys: the first arguments of a call are the keys after
// the first.
func NewScriptOf(keys int, name, source string) *Script {
	sum := sha1.Sum([]byte(source))
	return &Script{name: name, source: source, sha: hex.EncodeToString(sum[:]), keys: keys}
}

// Repeatable says that a call may run twice, and returns the script.
func (s *Script) Repeatable() *Script {
	s.repeatable = true
	return s
}

// Command makes a call of the script. The runner loads the script where the server does not know
// it.
func (s *Script) Command(ctx context.Context, key string, args ...string) *Command {
	return s.call(ctx, s.keys, []string{key}, args)
}

// CommandOf is Command for a script that takes any number of keys.
func (s *Script) CommandOf(ctx context.Context, keys []string, args ...string) *Command {
	return s.call(ctx, len(keys), keys, args)
}

func (s *Script) call(ctx context.Context, keys int, first, rest []string) *Command {
	return s.spell(ctx, "evalsha", &s.sha, keys, first, rest)
}

// spell makes a command. A short one is allocated in one piece, and the arguments are passed by
// reference, which saves an allocation for each.
func (s *Script) spell(ctx context.Context, name any, what *string, keys int, first, rest []string) *Command {
	var c *Command
	var texts []string
	var all []any
	switch n := len(first) + len(rest); {
	case n <= 2: // a rate limit
		room := new(struct {
			Command
			texts [2]string
			args  [3 + 2]any
		})
		c, texts, all = &room.Command, room.texts[:0], room.args[:0]
	case n <= 8: // a fill or a lock
		room := new(struct {
			Command
			texts [8]string
			args  [3 + 8]any
		})
		c, texts, all = &room.Command, room.texts[:0], room.args[:0]
	default:
		c, texts, all = new(Command), make([]string, 0, n), make([]any, 0, 3+n)
	}
	texts, all = append(append(texts, first...), rest...), append(all, name, what, keys)
	for i := range texts {
		all = append(all, &texts[i])
	}
	c.Cmd, c.script, c.keys, c.texts = redis.NewCmd(ctx, all...), s, keys, texts
	c.SetFirstKeyPos(3)
	return c
}

// spellOut replaces arguments that were given by reference by their texts, for hooks that show
// them.
func (c *Command) spellOut() {
	args := c.Args()
	for i, arg := range args {
		if text, ok := arg.(*string); ok {
			args[i] = *text
		}
	}
}

// eval makes the same call with the whole source, which also teaches it to the server.
func (c *Command) eval(ctx context.Context) *Command {
	return c.script.spell(ctx, "eval", &c.script.source, c.keys, nil, c.texts)
}

// unknownScript reports whether the server refused the call because it does not know the script.
// Nothing ran then.
func (c *Command) unknownScript() bool {
	return c.script != nil && c.Err() != nil && // without the allocation in HasErrorPrefix
		redis.HasErrorPrefix(c.Err(), "NOSCRIPT")
}

// Millis is a duration in milliseconds, rounded up, as Redis takes it.
func Millis(d time.Duration) string {
	return strconv.FormatInt(int64((d+time.Millisecond-1)/time.Millisecond), 10)
}
