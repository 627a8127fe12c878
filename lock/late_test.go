package lock_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/lock"
)

// copier is a hook that records acquire commands and resends them later, like a network that duplicates
// packets.
type copier struct {
	mu   sync.Mutex
	sent [][]any
}

// acquireArgs identifies an acquire by its argument count: evalsha, the script, 3, its keys and the five in
// acquire.lua.
const acquireArgs = 14

// sentArg is the position of the time at which it was sent.
const sentArg = 10

func (c *copier) DialHook(next redis.DialHook) redis.DialHook { return next }

func (c *copier) remember(cmd redis.Cmder) {
	if cmd.Name() == "evalsha" && len(cmd.Args()) == acquireArgs {
		c.mu.Lock()
		defer c.mu.Unlock()
		args := slices.Clone(cmd.Args())
		for i, a := range args {
			if text, ok := a.(*string); ok {
				args[i] = *text
			}
		}
		c.sent = append(c.sent, args)
	}
}

func (c *copier) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		c.remember(cmd)
		return next(ctx, cmd)
	}
}

func (c *copier) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		for _, cmd := range cmds {
			c.remember(cmd)
		}
		return next(ctx, cmds)
	}
}

// resend sends all recorded commands again.
func (c *copier) resend(t *testing.T, admin *redis.Client) (n int) {
	t.Helper()
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, args := range c.sent {
		if err := admin.Do(t.Context(), args...).Err(); err != nil {
			t.Error(err)
		}
	}
	return len(c.sent)
}

// TestAcquire_DelayedDuplicateTakesNoLock checks that a delayed duplicate of an acquire has no effect after
// one later owner, after several, or after the lock's records have expired.
func TestAcquire_DelayedDuplicateTakesNoLock(t *testing.T) {
	server := redistest.Shared(t)
	copies := new(copier)
	rdb := server.Client(t)
	rdb.AddHook(copies)
	l, other := newLocker(t, rdb, lock.Options{}), newLocker(t, server.Client(t), lock.Options{})
	key, memory, _ := l.Keys("job")
	free := func(when string) {
		t.Helper()
		if copies.resend(t, server.Admin()) == 0 {
			t.Fatal("nothing was sent")
		}
		if owner := server.Admin().Get(t.Context(), key).Val(); owner != "" {
			t.Errorf("%s: the lock is orphaned: %s", when, owner)
		}
	}
	mustRelease(t, mustAcquire(t, l, "job"))
	free("after the release")
	for range 3 {
		mustRelease(t, mustAcquire(t, other, "job"))
	}
	free("after others had their turn")

	server.Admin().Del(t.Context(), memory)
	for i, args := range copies.sent { // as if 11 s had passed
		var sent int64
		if _, err := fmt.Sscan(fmt.Sprint(args[sentArg]), &sent); err != nil {
			t.Fatal(err)
		}
		copies.sent[i][sentArg] = sent - 11e6
	}
	free("after its records expired")
}

// A waiter whose acquire got no reply retries with the same owner and a later time. That retry can arrive after
// the owner's release, when the fence record names another owner.
func TestAcquire_DelayedRetryTakesNoLock(t *testing.T) {
	server, copies := redistest.Shared(t), new(copier)
	rdb := server.Client(t)
	rdb.AddHook(copies)
	l, other := newLocker(t, rdb, lock.Options{}), newLocker(t, server.Client(t), lock.Options{})
	lease := mustAcquire(t, l, "job")
	if !other.ReleaseUnanswered("job") {
		t.Fatal("the other owner's release failed")
	}
	for _, args := range copies.sent {
		args[sentArg] = server.Admin().Time(t.Context()).Val().UnixMicro()
	}
	mustRelease(t, lease)
	sent := copies.resend(t, server.Admin())
	if state, err := other.Look(t.Context(), "job"); sent == 0 || state.Held || err != nil {
		t.Errorf("after %d retries: %+v, %v", sent, state, err)
	}
}

// TestRelease_RecordsExpire checks that the records of a released lock expire after ten seconds.
func TestRelease_RecordsExpire(t *testing.T) {
	server := redistest.Start(t)
	l := newLocker(t, server.Client(t), lock.Options{TTL: time.Hour})
	for n := range 100 {
		mustRelease(t, mustAcquire(t, l, fmt.Sprint("order-", n)))
	}
	lasting := 0
	for _, key := range server.Admin().Keys(t.Context(), "*").Val() {
		if server.Admin().PTTL(t.Context(), key).Val() > 10*time.Second {
			lasting++
		}
	}
	if lasting != 1 {
		t.Errorf("%d keys live for longer than ten seconds, want one for all names", lasting)
	}
}
