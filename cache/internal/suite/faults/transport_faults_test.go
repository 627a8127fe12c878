package faults

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/auth"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/lock"
	"github.com/go-nearside/nearside/ratelimit"
)

// transportUser is a service that uses a cache without a local tier, so that every read reaches the transport.
type transportUser struct {
	rdb    redis.UniversalClient
	client *cache.Client
	rows   *cache.Cache[string, string]
	log    redistest.Log
}

func newTransportUser(t *testing.T, rdb redis.UniversalClient, config cache.Config) *transportUser {
	t.Helper()
	u := &transportUser{rdb: rdb}
	config.Namespace, config.Logger = "app", slog.New(slog.NewTextHandler(&u.log, nil))
	var err error
	if u.client, err = cache.Open(rdb, config); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := u.client.Close(); err != nil {
			t.Error(err)
		}
	})
	load := func(_ context.Context, keys []string) (map[string]string, error) {
		rows := map[string]string{}
		for _, key := range keys {
			rows[key] = "row"
		}
		return rows, nil
	}
	if u.rows, err = cache.New(u.client, "rows", load, cache.Policy{TTL: time.Hour, LocalTTL: cache.Off}); err != nil {
		t.Fatal(err)
	}
	return u
}

// await polls for a condition that has no signal.
func (u *transportUser) await(t *testing.T, what string, ok func() bool) {
	t.Helper()
	for deadline := time.Now().Add(20 * time.Second); !ok(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting for %s; log:\n%s", what, &u.log)
		}
	}
}

func (u *transportUser) awaitRedisHit(t *testing.T, key string) {
	t.Helper()
	u.await(t, "a Redis hit", func() bool {
		r, err := u.rows.GetResult(t.Context(), key)
		return err == nil && r.Tier == cache.TierRedis
	})
}

// awaitAllFeatures waits until the cache, the bus, a lock and a rate limit have each been served by Redis.
func (u *transportUser) awaitAllFeatures(t *testing.T) {
	t.Helper()
	ctx, log := t.Context(), slog.New(slog.NewTextHandler(&u.log, nil))
	locker, err := lock.New(u.rdb, lock.Options{Logger: log})
	if err != nil {
		t.Fatal(err)
	}
	defer locker.Close()
	limiter, err := ratelimit.New(u.rdb, "calls", ratelimit.Options{Logger: log})
	if err != nil {
		t.Fatal(err)
	}
	defer limiter.Close()
	u.awaitRedisHit(t, "key")
	u.await(t, "the bus", u.client.Bus().Live)
	u.await(t, "an invalidation", func() bool { return u.rows.Invalidate(ctx, "key") == nil })
	u.await(t, "a lock", func() bool {
		return locker.Do(ctx, "job", func(context.Context, *lock.Lease) error { return nil }) == nil
	})
	u.await(t, "a rate limit decision", func() bool {
		r, _ := limiter.Allow(ctx, "user", ratelimit.PerMinute(1000))
		return r.Source == ratelimit.SourceRedis
	})
}

// Group commit must not put the invalidations for a healthy node into a submission that waits for a paused one.
func TestTransport_PausedNodeDoesNotDelayOtherInvalidations(t *testing.T) {
	redistest.Slow(t)
	cluster := redistest.StartCluster(t, "--cluster-node-timeout", "60000")
	u := newTransportUser(t, cluster.Client(t), cache.Config{ReadBudget: 5 * time.Second, WriteBudget: time.Minute})
	u.awaitRedisHit(t, "key")
	paused := cluster.Nodes()[1]
	var stalled, healthy []string
	for i := 0; len(stalled) < 100 || len(healthy) < 100; i++ {
		if key := strconv.Itoa(i); cluster.NodeFor("app:c:rows:"+key) == paused {
			stalled = append(stalled, key)
		} else {
			healthy = append(healthy, key)
		}
	}
	paused.Pause(t)
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()
	var onPaused, onHealthy sync.WaitGroup
	var missed atomic.Int64
	for i := range 100 {
		onPaused.Go(func() { _ = u.rows.Invalidate(t.Context(), stalled[i]) })
		onHealthy.Go(func() {
			if u.rows.Invalidate(ctx, healthy[i]) != nil {
				missed.Add(1)
			}
		})
	}
	onHealthy.Wait()
	paused.Resume(t)
	onPaused.Wait()
	if n := missed.Load(); n > 0 {
		t.Errorf("%d of 100 invalidations on healthy nodes missed their deadline", n)
	}
}

// Redis rejects a whole MGET or script if the ACL denies one of its keys.
func TestTransport_DeniedKeyDoesNotFailMergedCalls(t *testing.T) {
	for name, call := range map[string]func(*transportUser, string) error{
		"Get": func(u *transportUser, key string) error {
			r, err := u.rows.GetResult(t.Context(), key)
			if err == nil && r.Tier != cache.TierRedis {
				err = fmt.Errorf("served by the %v tier", r.Tier)
			}
			return err
		},
		"Invalidate": func(u *transportUser, key string) error { return u.rows.Invalidate(t.Context(), key) },
	} {
		t.Run(name, func(t *testing.T) {
			server := redistest.Start(t)
			// Only entries whose keys start with d are denied. A denied key of the cache itself would stop MGET before the calls.
			if err := server.Admin().Do(t.Context(), "acl", "setuser", "app", "on", ">secret", "&*", "+@all", "~app:[^c]*", "~app:c:::*", "~app:c:rows", "~app:c:rows:[^d]*").Err(); err != nil {
				t.Fatal(err)
			}
			proxy := redistest.NewProxy(t, server.Addr())
			rdb := server.Client(t, func(o *redis.Options) { o.Addr, o.Username, o.Password = proxy.Addr(), "app", "secret" })
			u := newTransportUser(t, rdb, cache.Config{ReadBudget: 10 * time.Second, WriteBudget: 10 * time.Second})
			u.await(t, "the bus", u.client.Bus().Live)
			for i := range 20 {
				u.awaitRedisHit(t, strconv.Itoa(i))
			}
			proxy.Delay(redistest.ToClient, 30*time.Millisecond) // makes the calls queue up
			var calls sync.WaitGroup
			for i := range 20 {
				calls.Go(func() {
					if err := call(u, strconv.Itoa(i)); err != nil {
						t.Errorf("key %d: %v", i, err)
					}
				})
				if i%5 == 2 {
					calls.Go(func() {
						if call(u, fmt.Sprint("denied", i)) == nil {
							t.Error("the call for a denied key succeeded")
						}
					})
				}
			}
			calls.Wait()
			if err := server.Admin().Do(t.Context(), "acl", "setuser", "app", "allkeys").Err(); err != nil { // lets Close deliver the rest
				t.Fatal(err)
			}
		})
	}
}

// Cloud IAM can take longer for its first token than any budget allows, and starts again if the request is canceled.
func TestTransport_ConnectsWithSlowCredentialsProvider(t *testing.T) {
	redistest.Slow(t)
	var cached atomic.Bool
	rdb := redistest.Start(t).Client(t, func(o *redis.Options) {
		o.CredentialsProviderContext = func(ctx context.Context) (user, password string, err error) {
			if !cached.Load() {
				select {
				case <-time.After(2 * time.Second):
					cached.Store(true)
				case <-ctx.Done():
					return "", "", ctx.Err()
				}
			}
			return "default", "token", nil
		}
	})
	newTransportUser(t, rdb, cache.Config{}).awaitAllFeatures(t)
}

// rotatingCredentials is a streaming credentials provider whose user can be changed.
type rotatingCredentials struct {
	mu        sync.Mutex
	user      string
	listeners map[auth.CredentialsListener]bool
}

func (p *rotatingCredentials) Subscribe(l auth.CredentialsListener) (auth.Credentials, auth.UnsubscribeFunc, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.listeners[l] = true
	return auth.NewBasicCredentials(p.user, "secret"), func() error {
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.listeners, l)
		return nil
	}, nil
}

func (p *rotatingCredentials) rotate(user string) {
	var listeners []auth.CredentialsListener
	p.mu.Lock()
	p.user = user
	for l := range p.listeners {
		listeners = append(listeners, l)
	}
	p.mu.Unlock()
	for _, l := range listeners {
		l.OnNext(auth.NewBasicCredentials(user, "secret"))
	}
}

// go-redis applies new credentials and ConnMaxLifetime only to connections that pass through its pool. Under TLS,
// the transport holds connections, so it has to return them, whether they are in use or not.
func TestTransport_HeldConnectionsFollowPoolSettings(t *testing.T) {
	redistest.Slow(t)
	for _, setting := range []string{"rotated token", "ConnMaxLifetime"} {
		for _, busy := range []bool{true, false} {
			t.Run(fmt.Sprintf("%s/busy=%v", setting, busy), func(t *testing.T) {
				t.Parallel()
				server := redistest.Start(t)
				for _, user := range []string{"old", "new"} {
					if err := server.Admin().Do(t.Context(), "acl", "setuser", user, "on", ">secret", "~*", "&*", "+@all").Err(); err != nil {
						t.Fatal(err)
					}
				}
				proxy := redistest.NewProxy(t, server.Addr())
				config := proxy.TLS(t)
				proxy.Delay(redistest.ToClient, 60*time.Millisecond)
				provider := &rotatingCredentials{user: "old", listeners: map[auth.CredentialsListener]bool{}}
				var user atomic.Value
				user.Store("old")
				rdb := server.Client(t, func(o *redis.Options) {
					o.Addr, o.TLSConfig, o.PoolSize = proxy.Addr(), config, 20
					if setting == "rotated token" {
						o.StreamingCredentialsProvider = provider
					} else {
						o.ConnMaxLifetime = time.Second
						o.CredentialsProvider = func() (string, string) { return user.Load().(string), "secret" }
					}
				})
				u := newTransportUser(t, rdb, cache.Config{ReadBudget: 250 * time.Millisecond, Heartbeat: cache.Off})
				u.awaitRedisHit(t, "key")
				provider.rotate("new")
				user.Store("new")
				u.await(t, "the active connections to have the new identity", func() bool {
					if busy {
						u.awaitRedisHit(t, "key")
					}
					clients, err := server.Admin().ClientList(t.Context()).Result()
					return err == nil && activeAsNew.MatchString(clients) && !activeAsOld.MatchString(clients)
				})
			})
		}
	}
}

// These match lines of CLIENT LIST. go-redis leaves its idle connections alone until they are used.
var activeAsOld, activeAsNew = regexp.MustCompile(` idle=[01] .* user=old`), regexp.MustCompile(` idle=[01] .* user=new`)

// tunnelConn has no deadlines, like a connection through golang.org/x/crypto/ssh.
type tunnelConn struct{ net.Conn }

var errTunnelDeadline = errors.New("ssh: tcpChan: deadline not supported")

func (tunnelConn) SetDeadline(time.Time) error { return errTunnelDeadline }

func (tunnelConn) SetReadDeadline(time.Time) error { return errTunnelDeadline }

func (tunnelConn) SetWriteDeadline(time.Time) error { return errTunnelDeadline }

func dialTunnel(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	return tunnelConn{conn}, nil
}

// ReadTimeout: -2 tells go-redis never to set a deadline, which the transport must not override.
func TestTransport_WorksWithoutDeadlines(t *testing.T) {
	t.Run("standalone", func(t *testing.T) {
		server := redistest.Start(t)
		rdb := server.Client(t, func(o *redis.Options) { o.Dialer, o.ReadTimeout, o.WriteTimeout = dialTunnel, -2, -2 })
		u := newTransportUser(t, rdb, cache.Config{})
		u.awaitAllFeatures(t)

		server.Pause(t) // the budget must still apply
		defer server.Resume(t)
		u.await(t, "the breaker to open", func() bool {
			if _, err := u.rows.Get(context.Background(), "other"); err != nil {
				t.Fatal(err)
			}
			return u.client.Stats().OpenBreakers == 1
		})
	})
	t.Run("cluster", func(t *testing.T) {
		redistest.Slow(t)
		rdb := redistest.StartCluster(t).Client(t, func(o *redis.ClusterOptions) { o.Dialer, o.ReadTimeout, o.WriteTimeout = dialTunnel, -2, -2 })
		newTransportUser(t, rdb, cache.Config{}).awaitAllFeatures(t)
	})
}

// Redis refuses writes with MISCONF after a failed snapshot, which no permission can fix.
func TestTransport_AdviceNamesFailedSnapshot(t *testing.T) {
	server, ctx := redistest.Start(t), t.Context()
	u := newTransportUser(t, server.Client(t), cache.Config{ReadBudget: 5 * time.Second, WriteBudget: 5 * time.Second})
	u.awaitRedisHit(t, "key")
	dir := server.Admin().ConfigGet(ctx, "dir").Val()["dir"]
	if err := os.Mkdir(filepath.Join(dir, "dump.rdb"), 0o700); err != nil { // the snapshot cannot replace a directory
		t.Fatal(err)
	}
	server.Config(t, "save", "3600 1")
	if err := server.Admin().BgSave(ctx).Err(); err != nil {
		t.Fatal(err)
	}
	u.await(t, "MISCONF", func() bool { return redis.HasErrorPrefix(server.Admin().Set(ctx, "k", "v", 0).Err(), "MISCONF") })
	if err := u.rows.Invalidate(ctx, "key"); !errors.Is(err, cache.ErrUnconfirmed) {
		t.Fatalf("Invalidate returned %v, want ErrUnconfirmed", err)
	}
	if log := u.log.String(); !strings.Contains(log, "free disk space") || strings.Contains(log, "grant the Redis user") {
		t.Errorf("the log does not name the cause: %s", log)
	}
	if found := fmt.Sprint(u.client.Check(ctx)); !strings.Contains(found, "free disk space") || strings.Contains(found, "grant the Redis user") {
		t.Errorf("Check does not name the cause: %s", found)
	}
	server.Config(t, "save", "")
}
