package ratelimit_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache/cachetest"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/ratelimit"
)

// Tests of the limits while Redis is failing.

const budget = 50 * time.Millisecond

// TestOutage_PolicyDecidesWithinBudget checks that the configured failure policy decides within the budget
// when Redis is down or hung, so that the outcome is defined and no decision takes seconds.
func TestOutage_PolicyDecidesWithinBudget(t *testing.T) {
	redistest.Slow(t)
	command := func(args ...any) func(t *testing.T, s *redistest.Server) {
		return func(t *testing.T, s *redistest.Server) {
			if err := s.Admin().Do(t.Context(), args...).Err(); err != nil {
				t.Error(err)
			}
		}
	}
	policies := map[ratelimit.Source]ratelimit.Policy{
		ratelimit.SourceOpen: ratelimit.FailOpen, ratelimit.SourceClosed: ratelimit.FailClosed, ratelimit.SourceLocal: ratelimit.FailLocal(0.5),
	}
	limit := ratelimit.PerHour(10)
	const budget = 400 * time.Millisecond // enough for a busy machine, and far below the go-redis timeouts
	for name, fault := range map[string]func(t *testing.T, s *redistest.Server){
		"killed":         func(t *testing.T, s *redistest.Server) { s.Kill(t) },
		"stopped":        func(t *testing.T, s *redistest.Server) { s.Pause(t) },
		"out of memory":  command("config", "set", "maxmemory", "1"),
		"read-only":      command("replicaof", "127.0.0.1", "1"),
		"loading":        func(t *testing.T, s *redistest.Server) { t.Cleanup(s.Loading(t)) },
		"no permissions": command("acl", "setuser", "default", "-evalsha"),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server := redistest.Start(t)
			limiters := map[ratelimit.Source]*ratelimit.Limiter{}
			for source, policy := range policies {
				limiters[source] = newLimiter(t, server.Client(t), ratelimit.Options{Namespace: string(source), Budget: budget, OnFailure: policy})
				redistest.Eventually(t, "a connection, which may take longer than the budget", func() bool {
					r, _ := limiters[source].Allow(t.Context(), "other", ratelimit.PerSecond(1000))
					return r.Source == ratelimit.SourceRedis
				})
				for range 2 {
					allow(t, limiters[source], "id", 1, limit)
				}
			}
			fault(t, server)
			for source, l := range limiters {
				passed, slow, undecided := 0, 0, l.Stats().Undecided
				for i := range 30 {
					began := time.Now()
					r, err := l.Allow(t.Context(), "id", limit)
					if took := time.Since(began); took >= 2*budget {
						t.Errorf("%s: a decision took %v", source, took)
					} else if took > budget/2 && i > 6 {
						slow++
					}
					if err != nil || r.Err == nil && r.Source != ratelimit.SourceMemory || r.Source != source || !r.Allowed && r.RetryAfter <= 0 {
						t.Fatalf("%s: %+v, %v", source, r, err)
					}
					if r.Allowed {
						passed++
					}
				}
				// Two of ten were used, and this process gets half of the rest.
				if want := map[ratelimit.Source]int{ratelimit.SourceOpen: 30, ratelimit.SourceLocal: 4}[source]; passed != want {
					t.Errorf("%s: %d passed, want %d", source, passed, want)
				}
				if s := l.Stats(); s.Undecided != undecided+30 || len(s.RedisErrors) == 0 {
					t.Errorf("%s: %+v", source, s)
				}
				if slow > 3 && (name == "killed" || name == "stopped") {
					t.Errorf("%s: %d calls waited although Redis was known to be down", source, slow)
				}
			}
		})
	}
}

// TestOutage_LostReplyIsChargedOnce checks that a call whose reply is lost is not resent and charged twice.
// The failure policy decides it.
func TestOutage_LostReplyIsChargedOnce(t *testing.T) {
	server := redistest.Shared(t)
	proxy := redistest.NewProxy(t, server.Addr())
	l := newLimiter(t, server.Client(t, func(o *redis.Options) { o.Addr = proxy.Addr() }), ratelimit.Options{Budget: 200 * time.Millisecond, OnFailure: ratelimit.FailClosed})
	limit := ratelimit.PerHour(10)
	for i, keepOpen := range []bool{false, true} {
		id := fmt.Sprint(i)
		allow(t, l, id, 1, limit)
		proxy.DropReply(1, "evalsha", keepOpen)
		if r, err := l.Allow(t.Context(), id, limit); err != nil || r.Source != ratelimit.SourceClosed || r.Err == nil {
			t.Errorf("%+v, %v", r, err)
		}
		if r := allow(t, l, id, 1, limit); r.Remaining != 7 {
			t.Errorf("%d remain of 10 after three calls", r.Remaining)
		}
	}
}

// TestOutage_ScriptFlushCausesNoErrors checks that calls reload the script after SCRIPT FLUSH, without an
// error or a wrong decision.
func TestOutage_ScriptFlushCausesNoErrors(t *testing.T) {
	server := redistest.Start(t)
	l := newLimiter(t, server.Client(t), ample)
	var allowed atomic.Int64
	ctx, stop := context.WithCancel(t.Context())
	var all sync.WaitGroup
	commands := server.Commands(t, func() {
		for caller := range 16 {
			all.Go(func() {
				for ctx.Err() == nil {
					r, err := l.Allow(t.Context(), fmt.Sprint(caller%4), ratelimit.PerHour(50))
					if err != nil || r.Err != nil {
						t.Error(err, r.Err)
					}
					if r.Allowed {
						allowed.Add(1)
					}
					time.Sleep(time.Millisecond)
				}
			})
		}
		for range 10 {
			time.Sleep(50 * time.Millisecond)
			server.Admin().ScriptFlush(t.Context())
		}
		stop()
		all.Wait()
	})
	if allowed.Load() != 200 || commands["eval"] > 11*16 {
		t.Errorf("%d passed, want 200; %v", allowed.Load(), commands)
	}
}

// TestOutage_NewPrimaryDecidesAfterFailover checks that the limiter drops its connections to a demoted,
// read-only primary, so that the new primary decides without a restart of the process.
func TestOutage_NewPrimaryDecidesAfterFailover(t *testing.T) {
	old, master := redistest.Start(t), redistest.Start(t)
	var address atomic.Value
	address.Store(old.Addr())
	l := newLimiter(t, old.Client(t, func(o *redis.Options) { o.Dialer = dialTo(&address) }), ratelimit.Options{Budget: budget})
	allow(t, l, "id", 1, ratelimit.PerHour(10))
	old.Admin().Do(t.Context(), "replicaof", "127.0.0.1", "1")
	address.Store(master.Addr())
	began := time.Now()
	redistest.Eventually(t, "the new master decides", func() bool {
		r, err := l.Allow(t.Context(), "id", ratelimit.PerHour(10))
		return err == nil && r.Source == ratelimit.SourceRedis
	})
	if took := time.Since(began); took > 5*time.Second {
		t.Errorf("it took %v", took)
	}
}

// TestAllow_RepeatedRejectionSkipsRedis checks that a recent rejection is repeated without a call to Redis.
func TestAllow_RepeatedRejectionSkipsRedis(t *testing.T) {
	server := redistest.Start(t)
	l := newLimiter(t, server.Client(t), ample)
	limit := ratelimit.PerMinute(10)
	allow(t, l, "abusive", 10, limit)
	commands := server.Commands(t, func() {
		for range 1000 {
			if r := allow(t, l, "abusive", 1, limit); r.Allowed || r.RetryAfter <= 0 || r.RetryAfter > 6*time.Second {
				t.Fatalf("%+v", r)
			}
		}
	})
	if n := commands["evalsha"]; n > 3 {
		t.Errorf("1000 calls of a refused identity cost %d commands", n)
	}
	// A call with another cost or limit is not served from the refusal cache.
	if r := allow(t, l, "abusive", 1, ratelimit.PerMinute(100)); !r.Allowed || l.Stats().Remembered < 990 {
		t.Errorf("%+v, %+v", r, l.Stats())
	}
}

// pausedConn delivers no replies until resume is closed.
type pausedConn struct {
	net.Conn
	resume <-chan struct{}
}

func (c pausedConn) Read(b []byte) (int, error) {
	<-c.resume
	return c.Conn.Read(b)
}

func TestContext_CancellationAndCloseEndCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		base, resume := cachetest.NewRedis(t).Client().Options(), make(chan struct{})
		rdb := redis.NewClient(&redis.Options{Addr: base.Addr, Dialer: func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := base.Dialer(ctx, network, addr)
			return pausedConn{conn, resume}, err
		}})
		t.Cleanup(func() { _ = rdb.Close() })
		l := newLimiter(t, rdb, ratelimit.Options{Budget: time.Second})
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if _, err := l.Allow(ctx, "id", ratelimit.PerHour(1)); !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
		const timeout = 50 * time.Millisecond
		ctx, cancel = context.WithTimeout(t.Context(), timeout)
		defer cancel()
		began := time.Now()
		if _, err := l.Allow(ctx, "id", ratelimit.PerHour(1)); !errors.Is(err, context.DeadlineExceeded) || time.Since(began) != timeout {
			t.Errorf("%v after %v", err, time.Since(began))
		}
		close(resume)
		for range 2 {
			if err := l.Close(); err != nil {
				t.Error(err)
			}
		}
		if _, err := l.Allow(t.Context(), "id", ratelimit.PerHour(1)); !errors.Is(err, ratelimit.ErrClosed) {
			t.Error(err)
		}
	})
}

// TestFailLocal_CountsEachLimit checks that each limit of an identity is counted locally, and that a window
// starts at its first request.
func TestFailLocal_CountsEachLimit(t *testing.T) {
	server := redistest.Start(t)
	l := newLimiter(t, server.Client(t), ratelimit.Options{Budget: budget, OnFailure: ratelimit.FailLocal(0.5)})
	server.Kill(t)
	reads, writes := ratelimit.PerHour(10).Named("reads"), ratelimit.PerHour(4).Fixed().Named("writes")
	passed := map[string]int{}
	for range 50 {
		for _, limit := range []ratelimit.Limit{reads, writes} {
			if r, err := l.Allow(t.Context(), "id", limit); err != nil {
				t.Fatal(err)
			} else if r.Allowed {
				passed[limit.Name]++
			}
		}
	}
	if passed["reads"] != 5 || passed["writes"] != 2 {
		t.Errorf("%v passed, want half of each limit", passed)
	}
}

// A full Redis still answers Peek, which must not reset the local counts.
func TestFailLocal_PeekOnFullRedisKeepsLocalCounts(t *testing.T) {
	server := redistest.Start(t)
	l := newLimiter(t, server.Client(t), ratelimit.Options{Budget: time.Second, OnFailure: ratelimit.FailLocal(0.5)})
	limit := ratelimit.PerHour(10)
	allow(t, l, "id", 2, limit)
	server.Config(t, "maxmemory", "1")
	passed := 0
	for range 50 {
		if _, err := l.Peek(t.Context(), "id", limit); err != nil {
			t.Fatal(err)
		}
		if r, err := l.Allow(t.Context(), "id", limit); err != nil {
			t.Fatal(err)
		} else if r.Allowed {
			passed++
		}
	}
	if passed != 4 {
		t.Errorf("%d passed, want half of the eight that were left", passed)
	}
}

// If all waiters of a process queried Redis together, all but one would be rejected.
func TestWait_QueriesRedisInTurn(t *testing.T) {
	server := redistest.Start(t)
	l := newLimiter(t, server.Client(t), ample)
	var all sync.WaitGroup
	commands := server.Commands(t, func() {
		for range 100 {
			all.Go(func() {
				if err := l.Wait(t.Context(), "id", ratelimit.PerSecond(200).Burst(1)); err != nil {
					t.Error(err)
				}
			})
		}
		all.Wait()
	})
	if n := commands["evalsha"]; n > 250 {
		t.Errorf("100 waits cost %d scripts", n)
	}
}

func TestWait_EndsOnClose(t *testing.T) {
	l := newLimiter(t, redistest.Shared(t).Client(t), ample)
	limit := ratelimit.PerHour(1)
	allow(t, l, "id", 1, limit)
	waited := make(chan error, 1)
	go func() { waited <- l.Wait(t.Context(), "id", limit) }()
	redistest.Eventually(t, "it was refused, and waits", func() bool { return l.Stats().Refused == 1 })
	if err := l.Close(); err != nil {
		t.Error(err)
	}
	for _, err := range []error{<-waited, l.Reset(t.Context(), "id")} {
		if !errors.Is(err, ratelimit.ErrClosed) {
			t.Error(err)
		}
	}
}
