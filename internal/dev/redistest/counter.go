package redistest

import (
	"context"
	"maps"
	"sync"

	"github.com/redis/go-redis/v9"
)

// Counter is a go-redis hook that counts a client's commands and round trips. The zero value is ready to use;
// pass its address to AddHook before the first command.
//
// It ignores the handshake (HELLO, AUTH, SELECT, CLIENT, READONLY), which depends on the pool. It does not
// see retries inside go-redis, and counts a cluster pipeline as one trip. Use [Server.Commands] for the
// server's view.
type Counter struct {
	mu       sync.Mutex // guards the rest
	commands map[string]int
	trips    int
}

// Counts is a snapshot of a [Counter].
type Counts struct {
	Commands map[string]int // by name in lower case; those of a transaction include multi and exec
	Trips    int            // single commands, pipelines and transactions: one each
}

// Snapshot returns a copy of the counts.
func (c *Counter) Snapshot() Counts {
	c.mu.Lock()
	defer c.mu.Unlock()
	counts := Counts{Commands: maps.Clone(c.commands), Trips: c.trips}
	if counts.Commands == nil {
		counts.Commands = map[string]int{}
	}
	return counts
}

// Reset clears the counts.
func (c *Counter) Reset() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.commands, c.trips = nil, 0
}

func (c *Counter) trip(cmds ...redis.Cmder) {
	c.mu.Lock()
	defer c.mu.Unlock()
	counted := false
	for _, cmd := range cmds {
		if isHandshake(cmd.Name()) {
			continue
		}
		if c.commands == nil {
			c.commands = make(map[string]int)
		}
		c.commands[cmd.Name()]++
		counted = true
	}
	if counted {
		c.trips++
	}
}

// DialHook counts nothing.
func (c *Counter) DialHook(next redis.DialHook) redis.DialHook { return next }

// ProcessHook counts one command and one trip, before the command runs.
func (c *Counter) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		c.trip(cmd)
		return next(ctx, cmd)
	}
}

// ProcessPipelineHook counts each command and one trip, before the pipeline runs.
func (c *Counter) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		c.trip(cmds...)
		return next(ctx, cmds)
	}
}

func isHandshake(name string) bool {
	switch name {
	case "hello", "auth", "select", "client", "readonly":
		return true
	}
	return false
}
