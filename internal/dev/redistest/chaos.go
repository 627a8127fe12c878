package redistest

import (
	"cmp"
	"context"
	"flag"
	"io"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
)

// Chaos is a go-redis hook that delays, drops, duplicates and reorders commands and their replies.
// The seed determines the sequence of faults, but not which concurrent command receives each.
type Chaos struct {
	// OnCopy, if set, is called with each command that is delivered late or a second time.
	OnCopy func(args []any, duplicate bool)

	admin *redis.Client

	mu      sync.Mutex
	random  *rand.Rand
	transit int
	drained sync.Cond
}

// Chaos returns a hook for clients of the server.
func (s *Server) Chaos(t testing.TB, seed uint64) *Chaos {
	c := &Chaos{admin: s.Admin(), random: rand.New(rand.NewPCG(seed, 0))}
	c.drained.L = &c.mu
	t.Cleanup(c.Drain)
	return c
}

// Drain waits until every delayed command has been executed.
func (c *Chaos) Drain() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for c.transit > 0 {
		c.drained.Wait()
	}
}

// DialHook implements redis.Hook.
func (c *Chaos) DialHook(next redis.DialHook) redis.DialHook { return next }

// ProcessHook implements redis.Hook.
func (c *Chaos) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		return c.deliver([]redis.Cmder{cmd}, func() error { return next(ctx, cmd) })
	}
}

// ProcessPipelineHook implements redis.Hook.
func (c *Chaos) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		return c.deliver(cmds, func() error { return next(ctx, cmds) })
	}
}

func (c *Chaos) deliver(cmds []redis.Cmder, send func() error) error {
	if len(cmds) == 0 || !slices.Contains([]string{"eval", "evalsha", "get", "del"}, cmds[0].Name()) {
		return send() // connection setup
	}
	c.mu.Lock()
	fault, delay := c.random.IntN(14), time.Duration(c.random.Int64N(int64(20*time.Millisecond)))
	c.mu.Unlock()
	switch fault {
	case 0: // lost command
	case 1: // lost reply
		_ = send()
		time.Sleep(delay)
	case 2: // the command arrives after its sender has seen an error
		c.sendLater(cmds, delay, false)
	case 3:
		c.sendLater(cmds, delay, true)
		return send()
	case 4: // slow command
		time.Sleep(delay)
		return send()
	case 5: // slow reply
		defer time.Sleep(delay)
		return send()
	default:
		return send()
	}
	for _, cmd := range cmds {
		cmd.SetErr(io.ErrUnexpectedEOF)
	}
	return io.ErrUnexpectedEOF
}

func (c *Chaos) sendLater(cmds []redis.Cmder, delay time.Duration, duplicate bool) {
	copies := c.admin.Pipeline()
	for _, cmd := range cmds {
		args := slices.Clone(cmd.Args())
		for i, arg := range args {
			if text, ok := arg.(*string); ok {
				args[i] = *text
			}
		}
		if c.OnCopy != nil {
			c.OnCopy(args, duplicate)
		}
		copies.Do(context.Background(), args...)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.transit++
	time.AfterFunc(delay, func() {
		_, _ = copies.Exec(context.Background()) // the sender never sees these replies
		c.mu.Lock()
		defer c.mu.Unlock()
		c.transit--
		c.drained.Broadcast()
	})
}

var (
	chaosSeed   = new(uint64)
	chaosRounds = new(int)
)

func init() {
	if testing.Testing() { // programs that only call Launch should not list these flags
		flag.Uint64Var(chaosSeed, "chaos.seed", 0, "seed of the lock and rate limit histories; 0 picks one")
		flag.IntVar(chaosRounds, "chaos.rounds", 100, "rounds of the lock and rate limit histories")
	}
}

// ChaosRun returns the seed and the length of a history test, and logs the seed.
func ChaosRun(t testing.TB) (seed uint64, rounds int) {
	t.Helper()
	seed = cmp.Or(*chaosSeed, rand.Uint64())
	t.Logf("seed %d (-chaos.seed)", seed)
	return seed, *chaosRounds
}
