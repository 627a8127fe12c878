// Package links tests the public packages over realistic network links: with TLS, latency, limited
// bandwidth, idle timeouts and addresses that move to another server.
package links

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/lock"
	"github.com/go-nearside/nearside/ratelimit"
)

func TestMain(m *testing.M) { redistest.Run(m) }

// link describes the network path to a server. One round trip fits into its budget.
type link struct {
	name   string
	tls    bool
	trip   time.Duration // the round-trip time
	bits   int64         // per second
	idle   time.Duration // after which a connection is closed
	budget time.Duration // of each call; 0: the defaults
}

var links = []link{
	{name: "plain"},
	{name: "TLS", tls: true},
	{name: "TLS, idle connections are closed", tls: true, idle: 1500 * time.Millisecond},
	// These budgets allow for one round trip on a busy machine, but not for a handshake.
	{name: "TLS, 20 ms, idle connections are closed", tls: true, trip: 20 * time.Millisecond, idle: 1500 * time.Millisecond, budget: 110 * time.Millisecond},
	{name: "20 ms", trip: 20 * time.Millisecond, budget: 110 * time.Millisecond},
	{name: "60 ms", trip: 60 * time.Millisecond, budget: 250 * time.Millisecond},
	// 300 pages take longer than a budget.
	{name: "1 Gbit/s", bits: 1e9},
	{name: "100 Mbit/s", bits: 1e8, budget: 200 * time.Millisecond},
}

// proxyTo puts proxies with the properties of the link in front of a server, and returns their address.
func (l link) proxyTo(t testing.TB, server string) (addr string, config *tls.Config) {
	near := redistest.NewProxy(t, server)
	if l.tls {
		config = near.TLS(t)
	}
	near.CloseIdle(l.idle)
	if l.trip == 0 && l.bits == 0 {
		return near.Addr(), config
	}
	far := redistest.NewProxy(t, near.Addr()) // delays the TLS handshake too
	far.Delay(redistest.ToServer, l.trip/2)
	far.Delay(redistest.ToClient, l.trip/2)
	far.Speed(l.bits)
	return far.Addr(), config
}

// topologies connect to each kind of deployment over a link.
var topologies = map[string]func(testing.TB, link) redis.UniversalClient{
	"standalone": func(t testing.TB, l link) redis.UniversalClient {
		addr, config := l.proxyTo(t, redistest.Shared(t).Addr())
		rdb := redis.NewClient(&redis.Options{Addr: addr, TLSConfig: config})
		t.Cleanup(func() { rdb.Close() })
		return rdb
	},
	"cluster": func(t testing.TB, l link) redis.UniversalClient {
		proxies, config := map[string]string{}, (*tls.Config)(nil)
		o := &redis.ClusterOptions{PoolSize: 10} // the default on two cores, which the packages nearly fill
		for _, node := range redistest.SharedCluster(t).Nodes() {
			proxies[node.Addr()], config = l.proxyTo(t, node.Addr())
			o.Addrs = append(o.Addrs, node.Addr())
		}
		o.TLSConfig = config
		o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) { // the nodes announce their own addresses
			if config != nil {
				return (&tls.Dialer{Config: config}).DialContext(ctx, network, proxies[addr])
			}
			return new(net.Dialer).DialContext(ctx, network, proxies[addr])
		}
		rdb := redis.NewClusterClient(o)
		t.Cleanup(func() { rdb.Close() })
		return rdb
	},
}

// singleNodeCluster returns a plain client for a cluster with one node, as managed services offer.
func singleNodeCluster(t testing.TB) redis.UniversalClient {
	server := redistest.Start(t, "--cluster-enabled", "yes")
	if err := server.Admin().ClusterAddSlotsRange(t.Context(), 0, 16383).Err(); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the node serves all slots", func() bool { return server.Admin().Set(t.Context(), "x", "", 0).Err() == nil })
	return server.Client(t)
}

// TestSlowLink_DefaultTimeoutsSuffice_Long checks that Redis serves every call if one round trip fits into the
// budgets. No read reaches the loader, no delete is unconfirmed, no circuit breaker opens, and no limit is
// decided without Redis.
func TestSlowLink_DefaultTimeoutsSuffice_Long(t *testing.T) {
	redistest.Slow(t)
	for topology, dial := range topologies {
		for _, l := range links {
			t.Run(strings.Join([]string{topology, l.name}, "/"), func(t *testing.T) {
				parallel(t)
				newUser(t, l, dial(t, l)).check(t, l)
			})
		}
	}
	t.Run("single-node cluster", func(t *testing.T) {
		parallel(t)
		newUser(t, links[0], singleNodeCluster(t)).check(t, links[0])
	})
}

// parallel runs a case beside others only if the budgets have slack. Each case moves 18 MB at a time through
// proxies in this process and through shared servers, which delays the round trips of the others.
func parallel(t *testing.T) {
	if slack > 1 {
		t.Parallel()
	}
}

// user is a service that uses all packages with their default timeouts.
type user struct {
	client  *cache.Client
	rows    *cache.Cache[int, string]
	pages   *cache.Cache[int, string] // of 60 KB each
	locker  *lock.Locker
	limiter *ratelimit.Limiter
	loads   atomic.Int64
}

func newUser(t testing.TB, l link, rdb redis.UniversalClient) *user {
	t.Helper()
	u := new(user)
	namespace, log := redistest.Shared(t).Prefix(t), slog.New(slog.DiscardHandler)
	budget := l.budget * slack
	var writeBudget, lockBudget time.Duration // 0: the defaults
	if slack > 1 {
		// The shortest budget decides the size of a warm-up. With the locker's default, each of its timeouts would
		// start 60 TLS handshakes on a cluster, which starve the other calls under the race detector.
		budget, writeBudget = max(budget, time.Second), 5*time.Second
		lockBudget = budget
	}
	var err error
	u.client, err = cache.Open(rdb, cache.Config{Namespace: namespace, ReadBudget: budget, WriteBudget: writeBudget, Logger: log})
	must(t, err)
	t.Cleanup(func() { must(t, u.client.Close()) })
	load := func(_ context.Context, keys []int) (map[int]string, error) {
		u.loads.Add(int64(len(keys)))
		rows := make(map[int]string, len(keys))
		for _, key := range keys {
			rows[key] = row(key)
		}
		return rows, nil
	}
	u.rows, err = cache.New(u.client, "rows", load, cache.Policy{TTL: time.Hour, LocalTTL: cache.Off, LocalEntries: 100})
	must(t, err)
	// Storing the pages takes about a second, when leases of the default length are renewed. That renewal can outlast
	// the warm-up, and takes four round trips if it needs both a new connection and a script that Redis lacks.
	u.pages, err = cache.New(u.client, "pages", load, cache.Policy{TTL: time.Hour, LocalTTL: cache.Off, LocalEntries: 100, LeaseTTL: 30 * time.Second})
	must(t, err)
	u.locker, err = lock.New(rdb, lock.Options{Namespace: namespace, Budget: lockBudget, Logger: log})
	must(t, err)
	t.Cleanup(func() { must(t, u.locker.Close()) })
	u.limiter, err = ratelimit.New(rdb, "calls", ratelimit.Options{Namespace: namespace, Budget: budget, Logger: log})
	must(t, err)
	t.Cleanup(func() { must(t, u.limiter.Close()) })
	return u
}

// row returns the database row of a key. Keys from large on have rows of 60 KB.
func row(key int) string {
	if key < large {
		return fmt.Sprint("row ", key)
	}
	return strings.Repeat(string(rune('a'+key%26)), 60_000)
}

const large = 1_000_000

func keys(from, n int) []int {
	all := make([]int, n)
	for i := range all {
		all[i] = from + i
	}
	return all
}

// eventually polls for a condition that holds once connections are established.
func eventually(t testing.TB, what string, ok func() bool) {
	t.Helper()
	if !redistest.Within(time.Minute, ok) {
		t.Fatalf("timed out waiting until: %s", what)
	}
}

func (u *user) check(t *testing.T, l link) {
	ctx, limit := t.Context(), ratelimit.PerMinute(1000)
	fromRedis := func(key int) bool {
		r, err := u.rows.GetResult(ctx, key)
		return r.Tier == cache.TierRedis && err == nil
	}
	eventually(t, "each node answers a read", func() bool {
		all := true
		for key := range 20 {
			all = fromRedis(key) && all
		}
		return all
	})
	eventually(t, "Redis decides a rate limit", func() bool {
		r, err := u.limiter.Allow(ctx, "first", limit)
		return r.Source == ratelimit.SourceRedis && err == nil
	})
	eventually(t, "a lock is acquired", func() bool {
		return u.locker.Do(ctx, "first", func(context.Context, *lock.Lease) error { return nil }) == nil
	})
	eventually(t, "Redis has the pages", func() bool { // also measures the value size and the bandwidth
		began := u.pages.Stats().RedisHits // a read that makes no load may also have joined one that is still being stored
		_, err := u.pages.GetMany(ctx, keys(large, 300))
		return err == nil && u.pages.Stats().RedisHits == began+300
	})
	before := u.client.Stats()
	for round := range 3 {
		if l.idle > 0 {
			time.Sleep(l.idle + 200*time.Millisecond) // lets the proxy close the idle connections
		}
		began := u.loads.Load()
		for key := range 20 {
			if !fromRedis(key) {
				t.Errorf("round %d: %d did not come from Redis", round, key)
			}
		}
		if round == 0 {
			began += 80 // the rows that are not in Redis yet
		}
		batches := map[*cache.Cache[int, string]][]int{u.rows: keys(0, 100)}
		if round == 0 || l.bits > 0 {
			batches[u.pages] = keys(large, 300)
		}
		for c, batch := range batches {
			if rows, err := c.GetMany(ctx, batch); err != nil || len(rows) != len(batch) || rows[batch[7]] != row(batch[7]) {
				t.Errorf("round %d: %d of %d rows, %v", round, len(rows), len(batch), err)
			}
		}
		if n := u.loads.Load() - began; n != 0 {
			t.Errorf("round %d: %d rows were loaded although they are in Redis", round, n)
		}
		began = u.loads.Load()
		missing := 1000 * (round + 1)
		for key := range 5 {
			if _, err := u.rows.Get(ctx, missing+key); err != nil {
				t.Error(err)
			}
			if err := u.rows.Invalidate(ctx, key); err != nil {
				t.Errorf("round %d: invalidate: %v", round, err)
			}
			if _, err := u.rows.Update(ctx, key, func(context.Context) (string, error) { return row(key), nil }); err != nil {
				t.Errorf("round %d: update: %v", round, err)
			}
		}
		if err := u.rows.Invalidate(ctx, keys(missing+10, 10)...); err != nil {
			t.Errorf("round %d: invalidate: %v", round, err)
		}
		if n := u.loads.Load() - began; n != 5 {
			t.Errorf("round %d: %d loads for 5 misses", round, n)
		}
		for n := range 20 {
			if r, err := u.limiter.Allow(ctx, fmt.Sprint(n%4), limit); r.Source != ratelimit.SourceRedis {
				t.Errorf("round %d: decided by the %v: %v, %v", round, r.Source, r.Err, err)
			}
		}
		if err := u.locker.Do(ctx, "job", func(context.Context, *lock.Lease) error { return nil }); err != nil {
			t.Errorf("round %d: %v", round, err)
		}
	}
	after := u.client.Stats()
	for kind, n := range after.RedisErrors {
		if n -= before.RedisErrors[kind]; n > 0 && !(kind == "timeout" && l.bits > 0) { // a batch that times out is retried
			t.Errorf("%d Redis errors of kind %s", n, kind)
		}
	}
	if after.OpenBreakers > 0 {
		t.Errorf("%d breakers are open", after.OpenBreakers)
	}
	if err := errors.Join(u.client.Bus().Health().Problem); err != nil || !u.client.Bus().Live() {
		t.Errorf("the bus is down: %v", err)
	}
}
