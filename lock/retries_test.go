package lock_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/lock"
)

func TestAcquire_DelayedCopyOfBusyAttempt(t *testing.T) {
	server, copies := redistest.Shared(t), new(copier)
	rdb := server.Client(t)
	rdb.AddHook(copies)
	a, b := newLocker(t, server.Client(t), lock.Options{}), newLocker(t, rdb, lock.Options{})
	lease := mustAcquire(t, a, "job")
	for range 3 {
		_, err := b.TryAcquire(t.Context(), "job")
		is(t, err, lock.ErrBusy)
	}
	mustRelease(t, lease)
	sent := copies.resend(t, server.Admin())
	if state, err := a.Look(t.Context(), "job"); sent == 0 || state.Held || err != nil {
		t.Errorf("after %d copies: %+v, %v", sent, state, err)
	}
}

func TestFlight_ReleasesAfterLostAcquireReplies(t *testing.T) {
	server := redistest.Start(t)
	proxy := redistest.NewProxy(t, server.Addr())
	flight, err := lock.NewFlight[int](newLocker(t, server.Client(t, through(proxy)), lock.Options{TTL: time.Hour}))
	mustNil(t, err)
	run := func(context.Context) (int, error) { return 1, nil }
	_, err = flight.Do(t.Context(), "warm", run)
	mustNil(t, err)
	proxy.DropReply(2, "report", false)
	_, err = flight.Do(t.Context(), "report", run)
	mustNil(t, err)
	redistest.Eventually(t, "the lock is released", func() bool { return proxy.Stats().Dropped == 2 && len(heldLocks(t, server)) == 0 })
}

// loseReply is a hook that loses the reply to the first command for the lock "job" after which when returns true. It ignores the
// commands that a new locker sends in the background.
type loseReply struct {
	when func() bool
	err  error // replaces the reply; io.EOF by default
	lost atomic.Bool
}

func (*loseReply) DialHook(next redis.DialHook) redis.DialHook { return next }

func (h *loseReply) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error { return h.after(next(ctx, cmd), cmd) }
}

func (h *loseReply) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error { return h.after(next(ctx, cmds), cmds...) }
}

func (h *loseReply) after(err error, cmds ...redis.Cmder) error {
	i := slices.IndexFunc(cmds, func(cmd redis.Cmder) bool { return strings.Contains(cmd.String(), "{job}") })
	if i < 0 || h.lost.Load() || !h.when() {
		return err
	}
	h.lost.Store(true)
	cmds[i].SetErr(cmp.Or(h.err, io.EOF))
	return cmds[i].Err()
}

func TestFree_RetrySparesTheSuccessor(t *testing.T) {
	server, options := redistest.Shared(t), lock.Options{Budget: 5 * time.Second}
	l := newLocker(t, server.Client(t), options)
	hung := mustAcquire(t, l, "job")
	var successor *lock.Lease
	rdb := server.Client(t)
	rdb.AddHook(&loseReply{when: func() bool {
		successor, _ = l.TryAcquire(t.Context(), "job")
		return successor != nil
	}})
	if held, err := newLocker(t, rdb, options).Free(t.Context(), "job"); !held || err != nil {
		t.Fatalf("Free = %v, %v", held, err)
	}
	mustRelease(t, successor)
	is(t, hung.Release(t.Context()), lock.ErrLost)
}

func TestRedlock_RestartGuardCoversLongestTTL_Long(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	const long = 8 * time.Second
	s := startServers(t, 3, long)
	options := lock.Options{TTL: time.Second, RenewEvery: lock.Off}
	holder, contender := s.locker(t, options), s.locker(t, options)
	lease, err := holder.AcquireTTL(withTimeout(t, long), "job", long)
	mustNil(t, err)
	defer lease.Release(t.Context())
	redistest.Eventually(t, "the surviving server has the lock", func() bool { return len(heldLocks(t, s.nodes[2])) == 1 })
	s.nodes[0].RestartEmpty(t)
	s.nodes[1].RestartEmpty(t)
	next := mustAcquire(t, contender, "job")
	if lease.Err() == nil {
		t.Error("the lock has two holders")
	}
	mustRelease(t, next)
}

// renewalHook makes every renewal time out once release is closed, and reports the minimum fence of each.
type renewalHook struct {
	release <-chan struct{}
	seen    sync.Map // by command, which the transport may send twice
	fences  chan string
}

func (h *renewalHook) DialHook(next redis.DialHook) redis.DialHook { return next }

func (h *renewalHook) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		if h.intercept(cmd) {
			return os.ErrDeadlineExceeded
		}
		return next(ctx, cmd)
	}
}

func (h *renewalHook) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		if slices.ContainsFunc(cmds, h.intercept) {
			return os.ErrDeadlineExceeded
		}
		return next(ctx, cmds)
	}
}

func (h *renewalHook) intercept(cmd redis.Cmder) (fail bool) {
	const renewArgs = 9 // the command, the script, the number of keys, three keys, the owner, the TTL and the fence
	args := cmd.Args()
	if cmd.Name() != "evalsha" || len(args) != renewArgs {
		return false
	}
	if _, again := h.seen.LoadOrStore(cmd, true); !again {
		h.fences <- *args[renewArgs-1].(*string)
	}
	<-h.release
	cmd.SetErr(os.ErrDeadlineExceeded)
	return true
}

// The call that raises a slow server's fence continues after the majority has replied and FenceSource has run.
func TestRedlock_SlowServerDoesNotGetTheExternalFence(t *testing.T) {
	t.Parallel()
	s, acquired := startServers(t, 3, time.Second), make(chan struct{})
	hook := &renewalHook{release: acquired, fences: make(chan string, 10)}
	slow := s.nodes[2].Client(t)
	slow.AddHook(hook)
	l, err := lock.NewRedlock([]redis.UniversalClient{s.nodes[0].Client(t), s.nodes[1].Client(t), slow}, lock.Options{
		TTL: time.Second, RenewEvery: lock.Off, Budget: 900 * time.Millisecond, Logger: slog.New(slog.DiscardHandler),
		FenceSource: func(context.Context, string) (uint64, error) { return 42, nil },
	})
	mustNil(t, err)
	closeLater(t, l)
	for i, node := range s.nodes { // the servers must disagree on the fence
		mustNil(t, node.Admin().Set(t.Context(), l.FloorKey(), 1<<52+i, 0).Err())
	}
	lease := mustAcquire(t, l, "job")
	defer lease.Release(t.Context())
	close(acquired)
	redistest.Eventually(t, "the call is repeated", func() bool { return len(hook.fences) >= 2 })
	if first, second := <-hook.fences, <-hook.fences; first != second || second == "42" {
		t.Errorf("the server was sent the fences %s and %s", first, second)
	}
}

func TestLook_ReportsTheFence(t *testing.T) {
	t.Parallel()
	s := startServers(t, 3, time.Second)
	for name, source := range map[string]func(context.Context, string) (uint64, error){
		"Redis": nil, "FenceSource": func(context.Context, string) (uint64, error) { return 42, nil },
	} {
		options := lock.Options{TTL: time.Second, FenceSource: source}
		for i, l := range []*lock.Locker{newLocker(t, s.nodes[0].Client(t), options), s.locker(t, options)} {
			lease := mustAcquire(t, l, name)
			for _, held := range []bool{true, false} {
				mayBeHigher := i == 1 && source == nil
				redistest.Eventually(t, fmt.Sprintf("%s, locker %d: held is %v", name, i, held), func() bool { // a Redlock call returns before its slowest server
					state, err := l.Look(t.Context(), name)
					return err == nil && state.Held == held && (state.Fence == lease.Fence() || mayBeHigher && state.Fence > lease.Fence())
				})
				lease.Release(t.Context())
			}
		}
	}
}

func TestDo_DetachedGoroutineGetsTheLockNext(t *testing.T) {
	l := newLocker(t, redistest.Shared(t).Client(t), lock.Options{})
	nothing := func(context.Context, *lock.Lease) error { return nil }
	results := make(chan error, 2)
	mustNil(t, l.Do(t.Context(), "job", func(ctx context.Context, _ *lock.Lease) error {
		is(t, l.Do(ctx, "job", nothing), lock.ErrNested)
		bounded, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
		t.Cleanup(cancel)
		for _, detached := range []context.Context{context.WithoutCancel(ctx), bounded} {
			go func() { results <- l.Do(detached, "job", nothing) }()
		}
		redistest.Eventually(t, "both wait", func() bool { return l.Stats().Waiting == 2 })
		return nil
	}))
	mustNil(t, errors.Join(<-results, <-results))
}

func TestFree_ReportsAFailedLook(t *testing.T) {
	server := redistest.Shared(t)
	l := newLocker(t, server.Client(t), lock.Options{Budget: 5 * time.Second})
	defer mustRelease(t, mustAcquire(t, l, "job"))
	rdb := server.Client(t)
	rdb.AddHook(&loseReply{when: func() bool { return true }, err: server.Admin().Eval(t.Context(), "return {err='ERR upstream failure'}", nil).Err()})
	if held, err := newLocker(t, rdb, lock.Options{Budget: 5 * time.Second}).Free(t.Context(), "job"); err == nil {
		t.Errorf("Free = %v, nil, although the lock is still held", held)
	}
}
