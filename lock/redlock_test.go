package lock_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/lock"
)

// TestRedlock_SlowServerDelaysNoCall checks that a majority decides without waiting for a hung server. Each
// release follows the acquire on its server, so the slow server does not keep a lock that was already
// released.
func TestRedlock_SlowServerDelaysNoCall(t *testing.T) {
	redistest.Slow(t)
	const budget = 10 * time.Second
	s := startOldServers(t, 3)
	l := s.locker(t, lock.Options{TTL: time.Minute, RenewEvery: lock.Off, Budget: budget})
	mustRelease(t, mustAcquire(t, l, "job"))
	for name, fault := range map[string]func() (end func()){
		"slow": func() func() {
			s.proxies[1].DelayMatching("evalsha", time.Second)
			return func() { s.proxies[1].DelayMatching("evalsha", 0) }
		},
		"hangs":      func() func() { s.nodes[1].Pause(t); return func() { s.nodes[1].Resume(t) } },
		"black hole": func() func() { s.proxies[1].BlackHole(); return func() { s.proxies[1].Heal() } },
	} {
		t.Run(name, func(t *testing.T) {
			redistest.Eventually(t, "all servers have received the last release", func() bool { return s.free(t, l, "job") })
			end := fault()
			began, passed := time.Now(), s.proxies[1].Stats().Passed[redistest.ToServer]
			lease, err := l.TryAcquire(t.Context(), "job")
			if err != nil {
				t.Fatal(err)
			}
			if name == "slow" {
				s.proxies[1].Await(t, "the acquire is in transit", func(s redistest.Stats) bool {
					return s.Held[redistest.ToServer] > 0 || s.Passed[redistest.ToServer] > passed
				})
			}
			mustRelease(t, lease)
			if took := time.Since(began); took > budget/2 {
				t.Errorf("with one of three servers failing a lock took %v", took)
			}
			end()
			s.proxies[1].Await(t, "delayed commands have arrived", func(s redistest.Stats) bool { return s.Held[redistest.ToServer] == 0 })
			redistest.Eventually(t, "no server keeps the lock", func() bool { return s.free(t, l, "job") })
		})
	}
}

func TestRedlock_RequiresMajority(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	s := startOldServers(t, 3)
	options := noticesLossSoon
	options.Budget = time.Second
	a, b := s.locker(t, options), s.locker(t, options)
	lease := mustAcquire(t, a, "job")
	_, err := b.TryAcquire(t.Context(), "job")
	is(t, err, lock.ErrBusy)
	s.nodes[0].Kill(t)
	unrenewed := time.Now().Add(options.TTL)
	redistest.Eventually(t, "a renewal on two of three servers", func() bool { return lease.ValidUntil().After(unrenewed) })
	next := make(chan *lock.Lease, 1)
	go func() { next <- mustAcquire(t, b, "job") }()
	redistest.Eventually(t, "another waits", func() bool { return b.Stats().Waiting == 1 })
	mustRelease(t, lease)
	second := <-next
	if second.Fence() <= lease.Fence() {
		t.Errorf("the fence went from %d to %d", lease.Fence(), second.Fence())
	}
	mustRelease(t, second)
	brief := mustAcquire(t, s.locker(t, lock.Options{TTL: 2 * time.Second}), "job")
	s.nodes[1].Kill(t)
	awaitEnd(t, brief)
	lostBy(t, brief.Err(), lock.ReasonExpired)
	if _, err = a.TryAcquire(t.Context(), "job"); !errors.Is(err, lock.ErrUnavailable) && !errors.Is(err, lock.ErrUnknown) {
		t.Errorf("with one of three servers: %v", err)
	}
}

// TestRedlock_SurvivesRollingRestart_Long checks that restarting the servers one by one does not end a lock.
// Renewals restore the lock on a server that lost it, and that server has no vote for one TTL.
func TestRedlock_SurvivesRollingRestart_Long(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	const ttl = 2 * time.Second // long enough that a busy machine does not miss every renewal
	s := startServers(t, 3, ttl)
	a, b := s.locker(t, lock.Options{TTL: ttl}), s.locker(t, lock.Options{TTL: ttl})
	lease := mustAcquire(t, a, "job")
	key, _, _ := a.Keys("job")
	has := func(node *redistest.Server) string { // returns the owner; the contender may briefly hold a server
		owner, _, _ := strings.Cut(node.Admin().Get(t.Context(), key).Val(), " ")
		return owner
	}
	var owner string
	for _, node := range s.nodes { // otherwise a bare majority would lose the lock with its first restart
		redistest.Eventually(t, "each server has the lock", func() bool { owner = has(node); return owner != "" })
	}
	ctx, stop := context.WithCancel(t.Context())
	var trying sync.WaitGroup
	trying.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(20 * time.Millisecond) {
			if second, err := b.TryAcquire(ctx, "job"); err == nil {
				t.Errorf("a second owner holds the lock with fence %d after %d; the first lease reports %v", second.Fence(), lease.Fence(), lease.Err())
				_ = second.Release(ctx)
				return
			}
		}
	})
	for i, node := range s.nodes {
		node.Kill(t)
		node.RestartEmpty(t)
		redistest.Eventually(t, "the server has the lock again", func() bool { return has(node) == owner || lease.Err() != nil })
		if err := lease.Err(); err != nil {
			t.Fatalf("after the restart of server %d: %v", i, err)
		}
	}
	stop()
	trying.Wait()
	mustRelease(t, lease)
}

// TestRedlock_StaysExclusiveAfterMajorityRestart checks that no other caller gets the lock after two
// simultaneous restarts while its holder may still rely on it.
func TestRedlock_StaysExclusiveAfterMajorityRestart(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	const ttl = time.Second
	s := startServers(t, 3, ttl)
	a, b := s.locker(t, lock.Options{TTL: ttl}), s.locker(t, lock.Options{TTL: ttl})
	lease := mustAcquire(t, a, "job")
	for _, node := range s.nodes[:2] {
		node.Kill(t)
	}
	for _, node := range s.nodes[:2] {
		node.RestartEmpty(t)
	}
	next := mustAcquire(t, b, "job")
	if err := lease.Err(); err == nil {
		t.Error("two hold the lock")
	} else {
		lostBy(t, err, lock.ReasonMissing, lock.ReasonExpired)
	}
	if next.Fence() <= lease.Fence() {
		t.Errorf("the fence went from %d to %d", lease.Fence(), next.Fence())
	}
	mustRelease(t, next)
}

// TestRedlock_ResolvesSplitVotes checks that every contender eventually holds the lock, one at a time, despite
// split votes.
func TestRedlock_ResolvesSplitVotes(t *testing.T) {
	redistest.Slow(t)
	s := startOldServers(t, 5)
	var inside, holds atomic.Int64
	var last uint64
	var all sync.WaitGroup
	for range 5 {
		l := s.locker(t, lock.Options{TTL: 5 * time.Second})
		for range 3 {
			all.Go(func() {
				mustNil(t, l.Do(t.Context(), "job", func(_ context.Context, lease *lock.Lease) error {
					if inside.Add(1) != 1 || lease.Fence() <= last {
						t.Errorf("two hold the lock, or the fence went from %d to %d", last, lease.Fence())
					}
					last = lease.Fence()
					holds.Add(1)
					inside.Add(-1)
					return nil
				}))
			})
		}
	}
	all.Wait()
	if holds.Load() != 15 {
		t.Errorf("%d holds", holds.Load())
	}
}
