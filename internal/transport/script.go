package transport

import (
	"context"
	"crypto/sha1"
	"encoding/hex"

	"github.com/redis/go-redis/v9"
)

// Script is a Lua script. It is called by its digest, and loaded when a server lacks it.
type Script struct {
	name, source, sha     string
	keys                  int
	repeatable, mergeable bool
}

// NewScript returns a script that takes one key. The name appears in logs.
func NewScript(name, source string) *Script { return NewScriptOf(1, name, source) }

// NewScriptOf returns a script that takes several keys. Those after the first are passed to Command
// as its first arguments.
func NewScriptOf(keys int, name, source string) *Script {
	sum := sha1.Sum([]byte(source))
	return &Script{name: name, source: source, sha: hex.EncodeToString(sum[:]), keys: keys}
}

// Repeatable declares that a call may run twice, and returns the script.
func (s *Script) Repeatable() *Script {
	s.repeatable = true
	return s
}

// Command returns a call of the script.
func (s *Script) Command(ctx context.Context, key string, args ...string) *Command {
	return s.command(ctx, "evalsha", &s.sha, s.keys, []string{key}, args)
}

// CommandOf is like Command for a script that takes any number of keys.
func (s *Script) CommandOf(ctx context.Context, keys []string, args ...string) *Command {
	return s.command(ctx, "evalsha", &s.sha, len(keys), keys, args)
}

// command builds a call. To save allocations, a short one is a single object, and its arguments are pointers.
func (s *Script) command(ctx context.Context, name any, body *string, keys int, first, rest []string) *Command {
	var c *Command
	var texts []string
	var args []any
	switch n := len(first) + len(rest); {
	case n <= 2: // a rate limit
		block := new(struct {
			Command
			texts [2]string
			args  [3 + 2]any
		})
		c = &block.Command
		texts = block.texts[:0]
		args = block.args[:0]
	case n <= 8: // a fill or a lock
		block := new(struct {
			Command
			texts [8]string
			args  [3 + 8]any
		})
		c = &block.Command
		texts = block.texts[:0]
		args = block.args[:0]
	default:
		c = new(Command)
		texts = make([]string, 0, n)
		args = make([]any, 0, 3+n)
	}
	texts = append(append(texts, first...), rest...)
	args = append(args, name, body, keys)
	for i := range texts {
		args = append(args, &texts[i])
	}
	cmd := redis.NewCmd(ctx, args...)
	cmd.SetFirstKeyPos(3)
	c.Cmd = unretried{cmd}
	c.script = s
	c.keys = keys
	c.texts = texts
	return c
}
