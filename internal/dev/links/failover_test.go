package links

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/transport"
	"github.com/go-nearside/nearside/invalidation"
	"github.com/go-nearside/nearside/lock"
	"github.com/go-nearside/nearside/ratelimit"
)

// patience is a budget that a busy machine does not exceed.
const patience = 15 * time.Second

var discard = slog.New(slog.DiscardHandler)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// endpoint is an address that moves from one server to another, while open connections stay where they are.
type endpoint struct {
	old, next *redistest.Server
	proxy     *redistest.Proxy
}

// newEndpoint returns an address that leads to a primary with a replica. Both have the given restrictions.
func newEndpoint(t *testing.T, profile redistest.Profile) *endpoint {
	old := redistest.Start(t)
	return &endpoint{old: old, next: old.Replica(t), proxy: redistest.NewProxy(t, old.Restrict(t, profile))}
}

// client returns a client with the given number of idle connections.
func (e *endpoint) client(t *testing.T, idle int, options ...func(*redis.Options)) *redis.Client {
	rdb := e.old.Client(t, append(options, func(o *redis.Options) { o.Addr, o.PoolSize = e.proxy.Addr(), idle+10 })...)
	use(t, rdb, idle)()
	return rdb
}

// use takes connections from a pool until release is called, as the commands of an application do.
func use(t *testing.T, rdb *redis.Client, n int) (release func()) {
	conns := make([]*redis.Conn, n)
	for i := range conns {
		conns[i] = rdb.Conn()
		must(t, conns[i].Ping(t.Context()).Err())
	}
	return func() {
		for _, conn := range conns {
			must(t, conn.Close())
		}
	}
}

// promote makes the replica a primary, and moves the address to it.
func (e *endpoint) promote(t *testing.T, profile redistest.Profile) {
	e.next.CatchUp(t)
	must(t, e.next.Admin().ReplicaOf(t.Context(), "no", "one").Err())
	e.proxy.Lead(e.next.Restrict(t, profile))
}

// demote makes the old primary a replica that cannot reach its primary, so that it keeps its data.
func (e *endpoint) demote(t *testing.T) {
	unreachable := redistest.NewProxy(t, e.next.Addr())
	unreachable.BlackHole()
	host, port, err := net.SplitHostPort(unreachable.Addr())
	must(t, err)
	must(t, e.old.Admin().ReplicaOf(t.Context(), host, port).Err())
}

// Each connection to the demoted primary could fail one call.
func TestFailover_OneReadOnlyReplyRenewsThePool(t *testing.T) {
	users := map[string]func(*testing.T, *redis.Client) (call func(n int) error){
		"limiter": func(t *testing.T, rdb *redis.Client) func(int) error {
			limiter, err := ratelimit.New(rdb, "calls", ratelimit.Options{Budget: patience, Logger: discard})
			must(t, err)
			t.Cleanup(func() { must(t, limiter.Close()) })
			return func(n int) error {
				r, err := limiter.Allow(t.Context(), fmt.Sprint(n), ratelimit.PerMinute(10))
				return errors.Join(err, r.Err)
			}
		},
		"locker": func(t *testing.T, rdb *redis.Client) func(int) error {
			locker, err := lock.New(rdb, lock.Options{Budget: 5 * time.Second, TTL: time.Minute, Logger: discard})
			must(t, err)
			t.Cleanup(func() { must(t, locker.Close()) })
			return func(n int) error {
				lease, err := locker.TryAcquire(t.Context(), fmt.Sprint(n))
				if err != nil {
					return err
				}
				return lease.Release(t.Context())
			}
		},
		"cache": func(t *testing.T, rdb *redis.Client) func(int) error {
			_, sessions := openSessions(t, rdb, cache.Off)
			return func(n int) error { return sessions.Invalidate(t.Context(), fmt.Sprint(n)) }
		},
	}
	for name, open := range users {
		for _, link := range []string{"plain", "TLS"} {
			t.Run(name+"/"+link, func(t *testing.T) {
				e := newEndpoint(t, 0)
				call := open(t, e.client(t, 60, func(o *redis.Options) {
					if link == "TLS" {
						o.TLSConfig = e.proxy.TLS(t)
					}
				}))
				must(t, call(0))

				e.promote(t, 0)
				e.demote(t)
				for n := range 100 {
					if err := call(1 + n); err != nil {
						t.Errorf("call %d: %v", n, err)
					}
				}
			})
		}
	}
}

// A merged script reports most errors for each key, where the pool does not see them.
func TestFailover_MergedScriptLeavesTheDemotedPrimary(t *testing.T) {
	const batch, limit = 8, 100
	for _, algorithm := range []ratelimit.Limit{ratelimit.Per(limit, 24*time.Hour), ratelimit.Per(limit, 24*time.Hour).Strict()} {
		e := newEndpoint(t, 0)
		limiter, err := ratelimit.New(e.client(t, 60), "calls", ratelimit.Options{Budget: patience, Logger: discard})
		must(t, err)
		t.Cleanup(func() { must(t, limiter.Close()) })
		allow := func(id string) []ratelimit.Result {
			results, err := limiter.AllowMany(t.Context(), slices.Repeat([]ratelimit.Request{{ID: id, Limits: []ratelimit.Limit{algorithm}}}, batch))
			must(t, err)
			return results
		}
		eventually(t, "calls are merged", func() bool {
			commands := e.old.Commands(t, func() { allow(time.Now().String()) })
			return commands["eval"]+commands["evalsha"] == 1
		})

		e.promote(t, 0)
		e.demote(t)
		for i, r := range append(allow("customer"), allow("customer")...) {
			if r.Err != nil || int(r.Remaining) != limit-1-i {
				t.Errorf("call %d: %d remain, %v; want %d", i, r.Remaining, r.Err, limit-1-i)
			}
		}
	}
}

// Concurrent calls of a limiter are merged into one script. A call that was resent must be counted once.
func TestFailover_MergedCallsAreResentOnce(t *testing.T) {
	const callers, limit = 50, 100
	e := newEndpoint(t, 0)
	limiter, err := ratelimit.New(e.client(t, 60), "calls", ratelimit.Options{Budget: patience, Logger: discard})
	must(t, err)
	t.Cleanup(func() { must(t, limiter.Close()) })
	allow := func() ratelimit.Result {
		r, err := limiter.Allow(t.Context(), "customer", ratelimit.Per(limit, 24*time.Hour))
		if err := errors.Join(err, r.Err); err != nil {
			t.Error(err)
		}
		return r
	}
	allow()

	e.promote(t, 0)
	e.demote(t)
	var running sync.WaitGroup
	for range callers {
		running.Go(func() { allow() })
	}
	running.Wait()
	if got, want := allow().Remaining, limit-callers-2; int(got) != want {
		t.Errorf("%d calls remain, want %d", got, want)
	}
}

func openSessions(t *testing.T, rdb *redis.Client, heartbeat time.Duration) (*cache.Client, *cache.Cache[string, string]) {
	client, err := cache.Open(rdb, cache.Config{ReadBudget: patience, WriteBudget: patience, Heartbeat: heartbeat, Logger: discard})
	must(t, err)
	t.Cleanup(func() { must(t, client.Close()) })
	policy := cache.Authoritative(time.Hour)
	policy.LocalTTL = cache.Off
	sessions, err := cache.New[string, string](client, "session", nil, policy)
	must(t, err)
	return client, sessions
}

// readOnlyHook records that a command was refused by a replica, and that a later command has followed.
type readOnlyHook struct{ refused, followed atomic.Bool }

func (h *readOnlyHook) DialHook(next redis.DialHook) redis.DialHook { return next }

func (h *readOnlyHook) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return next
}

func (h *readOnlyHook) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		if h.refused.Load() && cmd.Name() == "evalsha" {
			h.followed.Store(true)
		}
		err := next(ctx, cmd)
		if redis.IsReadOnlyError(err) {
			h.refused.Store(true)
		}
		return err
	}
}

// Only the heartbeat of such a process is refused. Its reads succeed on the demoted primary, which lacks the logout.
func TestFailover_ProcessThatOnlyReadsLeavesTheDemotedPrimary(t *testing.T) {
	ctx, e := t.Context(), newEndpoint(t, 0)
	rdb, hook := e.client(t, 60), new(readOnlyHook)
	rdb.AddHook(hook)
	client, reader := openSessions(t, rdb, 200*time.Millisecond)
	_, before := openSessions(t, e.client(t, 0), cache.Off)
	must(t, before.Set(ctx, "token", "Ada"))
	eventually(t, "the bus is live", client.Bus().Live)
	if _, err := reader.Get(ctx, "token"); err != nil {
		t.Fatal(err)
	}

	e.promote(t, 0)
	_, after := openSessions(t, e.client(t, 0), cache.Off)
	must(t, after.Invalidate(ctx, "token"))
	e.demote(t)
	eventually(t, "a heartbeat is refused, and the bus sends another", hook.followed.Load)
	for n := range 100 {
		if user, err := reader.Get(ctx, "token"); !errors.Is(err, cache.ErrNotCached) && !errors.Is(err, cache.ErrNotFound) {
			t.Fatalf("read %d: %q, %v; want no session", n, user, err)
		}
	}
}

// withoutInfo is a hook that refuses INFO before it takes a connection.
type withoutInfo struct{}

func (withoutInfo) DialHook(next redis.DialHook) redis.DialHook { return next }

func (withoutInfo) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return next
}

func (withoutInfo) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		if cmd.Name() == "info" {
			return transport.ScriptError("NOPERM injected")
		}
		return next(ctx, cmd)
	}
}

// A renewal cannot close the connections that the application is using, or all that MinIdleConns has opened.
func TestFailover_ConnectionsThatTheRenewalMissesAreAvoided(t *testing.T) {
	for name, test := range map[string]struct {
		inUse   int
		options func(*testing.T, *endpoint, *redis.Options)
	}{
		"in use":       {8, func(*testing.T, *endpoint, *redis.Options) {}},
		"in use RESP2": {8, func(_ *testing.T, _ *endpoint, o *redis.Options) { o.Protocol = 2 }},
		"in use TLS":   {8, func(t *testing.T, e *endpoint, o *redis.Options) { o.TLSConfig = e.proxy.TLS(t) }},
		"MinIdleConns": {0, func(_ *testing.T, _ *endpoint, o *redis.Options) { o.MinIdleConns = 10 }},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx, e, counter := t.Context(), newEndpoint(t, 0), new(redistest.FailureCounter)
			rdb := e.old.Client(t, func(o *redis.Options) {
				o.Addr, o.PoolSize, o.Limiter = e.proxy.Addr(), 20, counter
				test.options(t, e, o)
			})
			rdb.AddHook(withoutInfo{}) // while a poll for evictions has the idle connection, a command dials the new primary
			_, sessions := openSessions(t, rdb, cache.Off)
			must(t, sessions.Set(ctx, "token", "Ada"))
			release := use(t, rdb, test.inUse)
			use(t, rdb, 1)() // for the command that is refused

			e.promote(t, 0)
			e.demote(t)
			must(t, sessions.Invalidate(ctx, "token")) // both servers lack its script, so READONLY follows NOSCRIPT
			release()
			for n := range 12 { // each read gets a connection from further down in the pool
				release := use(t, rdb, n)
				user, err := sessions.Get(ctx, "token")
				release()
				if !errors.Is(err, cache.ErrNotCached) && !errors.Is(err, cache.ErrNotFound) {
					t.Fatalf("read %d: %q, %v; want no session", n, user, err)
				}
			}
			must(t, sessions.Set(ctx, "token", "Grace"))
			if n := counter.Failures(); n > 0 {
				t.Errorf("the Limiter saw %d failures", n)
			}
		})
	}
}

// The manual promises that a read-only Redis serves its entries, so the checks must end.
func TestFailover_ReplicaIsReadIfTheAddressHasNotMoved(t *testing.T) {
	ctx, e := t.Context(), newEndpoint(t, 0)
	rdb := e.client(t, 10, func(o *redis.Options) { o.MinIdleConns = 3 })
	_, sessions := openSessions(t, rdb, cache.Off)
	must(t, sessions.Set(ctx, "token", "Ada"))
	limiter, err := ratelimit.New(rdb, "calls", ratelimit.Options{Budget: patience, Logger: discard})
	must(t, err)
	t.Cleanup(func() { must(t, limiter.Close()) })

	e.demote(t)
	if r, _ := limiter.Allow(ctx, "customer", ratelimit.PerMinute(10)); r.Source == ratelimit.SourceRedis {
		t.Fatal("a replica accepted a write")
	}
	for n := range 20 {
		if user, err := sessions.Get(ctx, "token"); user != "Ada" {
			t.Fatalf("read %d: %q, %v", n, user, err)
		}
	}
}

// connectionIDs returns the ids of a server's connections for commands.
func connectionIDs(t *testing.T, server *redistest.Server) (ids []string) {
	list, err := server.Admin().Do(t.Context(), "client", "list", "type", "normal").Text()
	must(t, err)
	for line := range strings.Lines(list) {
		ids = append(ids, strings.Fields(line)[0])
	}
	return ids
}

// awaitResubscription drops the subscription of a bus, and waits until it has reported a new server and is live again.
func awaitResubscription(t *testing.T, server *redistest.Server, bus *invalidation.Bus) {
	eventually(t, "the bus is live", bus.Live)
	server.KillClients(t, "pubsub")
	eventually(t, "the bus is live again", func() bool {
		gaps := bus.Health().Gaps
		return gaps[invalidation.CauseSubscribed] > 1 && gaps[invalidation.CauseNewServer] > 0 && bus.Live()
	})
}

// A bus that cannot identify the server treats every reconnect as a failover, but its heartbeat shows that the other
// connections still lead to the right server.
func TestReconnect_KeepsTheConnectionsToAnUnchangedServer(t *testing.T) {
	e, counter := newEndpoint(t, redistest.NoScriptInfo), new(redistest.FailureCounter)
	client, _ := openSessions(t, e.client(t, 20, func(o *redis.Options) { o.Limiter = counter }), time.Minute)
	eventually(t, "the bus is live", client.Bus().Live)
	before := connectionIDs(t, e.old)

	awaitResubscription(t, e.old, client.Bus())
	after := connectionIDs(t, e.old)
	closed := slices.DeleteFunc(before, func(id string) bool { return slices.Contains(after, id) })
	if len(closed) > 0 || counter.Failures() > 0 {
		t.Errorf("%d connections were closed, and the Limiter saw %d failures", len(closed), counter.Failures())
	}
}

// The replaced server stays a primary, so nothing is refused. With this heartbeat, a bus that waited for silence would time out.
func TestReconnect_LeavesAReplacedServer(t *testing.T) {
	for name, profile := range map[string]redistest.Profile{"with INFO": 0, "without INFO in scripts": redistest.NoScriptInfo} {
		t.Run(name, func(t *testing.T) {
			ctx, e, counter := t.Context(), newEndpoint(t, profile), new(redistest.FailureCounter)
			client, sessions := openSessions(t, e.client(t, 20, func(o *redis.Options) { o.Limiter = counter }), time.Minute)
			eventually(t, "the bus is live", client.Bus().Live)
			must(t, sessions.Set(ctx, "token", "Ada"))
			e.promote(t, profile)
			must(t, sessions.Invalidate(ctx, "token")) // reaches only the old server

			awaitResubscription(t, e.old, client.Bus())
			_, direct := openSessions(t, e.next.Client(t), cache.Off)
			eventually(t, "the logout is replayed on the new server", func() bool {
				_, err := direct.Get(ctx, "token")
				return errors.Is(err, cache.ErrNotCached) || errors.Is(err, cache.ErrNotFound)
			})
			if n := counter.Failures(); n > 0 {
				t.Errorf("the Limiter saw %d failures", n)
			}
			must(t, client.Close()) // before the new server's proxy, because the replay may be unconfirmed
		})
	}
}
