package faults

import (
	"context"
	"errors"
	"fmt"
	"net"
	"runtime"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// Another process must take over when the holder of a lease dies, even if the lease never expires.
// TestLease_RenewedDuringTheLoad checks that a slow loader keeps its lease and runs once.
func TestLease_TakenOverFromADeadHolder(t *testing.T) {
	redistest.Slow(t)
	for name, forEver := range map[string]bool{"its lease ends": false, "its lease has no TTL": true} {
		t.Run(name, func(t *testing.T) {
			w := NewWorld(t)
			wait := func(s *Setup) {
				if forEver { // otherwise the lease expires first, and its next holder loads for both
					s.Policy.LeaseWait = 500 * time.Millisecond
				}
			}
			b, c := w.Instance(t, wait), w.Instance(t, wait)
			w.Put("k", V1)
			MustDo(t, w.Server.Admin().Set(t.Context(), w.Namespace+"row:k", V1, 0).Err())
			a := startMember(t, w)
			a.send(t, "held get k")
			a.expect(t, "loaded")
			waiters := []<-chan Answer[string]{b.StartGet(t.Context(), "k"), c.StartGet(t.Context(), "k")}
			Eventually(t, "both wait", func() bool { return b.Stats().LeaseWaits == 1 && c.Stats().LeaseWaits == 1 })
			MustDo(t, a.cmd.Process.Kill())
			if forEver {
				MustDo(t, w.Server.Admin().Persist(t.Context(), b.PhysicalKey(t, "k")).Err())
			}
			for _, waiter := range waiters {
				Receive(t, "a waiter", waiter).Must(t, V1)
			}
			if n := w.Loads(); !forEver && n != 1 {
				t.Errorf("%d loads took over, want 1", n)
			}
		})
	}
}

// A stalled Redis must not make every read take seconds. The loader starts after ReadBudget at first, and
// immediately once the circuit breaker is open.
func TestOutage_StalledRedisOpensTheCircuitBreaker(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	w := NewWorldOn(t, redistest.Start(t))
	a := w.Instance(t, func(s *Setup) { s.Config.ReadBudget, s.Config.WriteBudget = 100*time.Millisecond, 250*time.Millisecond })
	for n := range 200 {
		w.Put(fmt.Sprint(n), V1)
	}
	w.Put("written", V1)
	w.Put("warm", V1)
	a.MustGet(t, "warm", V1)
	a.MustGet(t, "written", V1)
	AwaitIdle(t, a.Client)
	w.Server.Pause(t)
	a.MustGetFrom(t, "warm", V1, cache.TierLocal)
	for n := 0; a.Client.Stats().OpenBreakers == 0; n++ {
		a.MustGet(t, fmt.Sprint(n), V1)
	}
	budgets := a.Client.Stats().RedisErrors["timeout"]
	if budgets > 10 {
		t.Errorf("the breaker opened after %d budgets", budgets)
	}
	for n := range 100 {
		a.MustGetFrom(t, fmt.Sprint(100+n), V1, cache.TierLoader)
	}
	if n := a.Client.Stats().RedisErrors["timeout"]; n != budgets {
		t.Errorf("%d Gets waited for a budget, with the breaker open", n-budgets)
	}
	commit := func(context.Context) (string, error) { w.Put("written", V2); return V2, nil }
	if _, err := a.Update(t.Context(), "written", commit); !errors.Is(err, cache.ErrUnconfirmed) {
		t.Errorf("Update: %v", err)
	}
	rolledBack := errors.New("rolled back")
	_, err := a.Update(t.Context(), "warm", func(context.Context) (string, error) { return "", rolledBack })
	if !errors.Is(err, rolledBack) || errors.Is(err, cache.ErrUnconfirmed) {
		t.Errorf("Update with a failed write: %v, which claims that it committed", err)
	}
	w.Server.Resume(t)
	fresh := w.Instance(t)
	Eventually(t, "Redis is used again, and holds the written value", func() bool {
		a.MustGet(t, "written", V2)
		AwaitIdle(t, a.Client)
		DropLocal(a.Client)
		r, err := a.GetResult(t.Context(), "written")
		return err == nil && r.Value == V2 && r.Tier == cache.TierRedis
	})
	fresh.MustGetFrom(t, "written", V2, cache.TierRedis)
}

// A caller that waits for Redis returns as soon as its context is done. The abandoned reply must not be
// delivered to another call.
func TestContext_CancellationEndsTheWaitForRedis(t *testing.T) {
	redistest.Slow(t)
	for _, heeds := range []bool{false, true} {
		t.Run(fmt.Sprintf("ContextTimeoutEnabled %v", heeds), func(t *testing.T) {
			w := NewWorldOn(t, redistest.Start(t))
			rdb := w.Server.Client(t, func(o *redis.Options) { o.ContextTimeoutEnabled, o.ReadTimeout = heeds, Patience })
			i := OpenInstance(t, rdb, Setup{
				Config: cache.Config{Namespace: w.Namespace, ReadBudget: Patience, WriteBudget: Patience},
				Policy: cache.Policy{TTL: time.Hour, LocalTTL: cache.Off}, Loader: w.Load,
			})
			defer i.Client.Close()
			for n := range 20 {
				w.Put(fmt.Sprint(n), fmt.Sprint("row ", n))
				i.MustGet(t, fmt.Sprint(n), fmt.Sprint("row ", n))
			}
			AwaitIdle(t, i.Client)
			w.Server.Pause(t)
			for n := range 10 {
				ctx, cancel := context.WithCancel(t.Context())
				want := context.Canceled
				if n%2 == 0 {
					ctx, cancel = context.WithTimeout(t.Context(), 50*time.Millisecond)
					want = context.DeadlineExceeded
				} else {
					time.AfterFunc(50*time.Millisecond, cancel)
				}
				began := time.Now()
				if _, err := i.Get(ctx, fmt.Sprint(n)); !errors.Is(err, want) {
					t.Errorf("Get: %v, want %v", err, want)
				}
				if took := time.Since(began); took > 3*time.Second { // the budget and the client's timeouts are 15 s
					t.Errorf("the call ended after %v", took)
				}
				cancel()
			}
			w.Server.Resume(t)
			for n := range 20 {
				i.MustGet(t, fmt.Sprint(n), fmt.Sprint("row ", n))
			}
		})
	}
}

// A Redis that is out of memory still reads and deletes, but rejects fills. The caller gets the loader's
// value, and the failure is only counted.
func TestOutage_RedisOutOfMemoryFailsNoReads(t *testing.T) {
	w := NewWorldOn(t, redistest.Start(t))
	a, b := w.Instance(t, WithHeartbeat(FastHeartbeat)), w.Instance(t, WithHeartbeat(FastHeartbeat))
	keys := []string{"0", "1", "2", "3", "4", "5", "6", "7", "8", "9"}
	for _, key := range keys {
		w.Put(key, V1)
	}
	for _, i := range []*Instance{a, b} {
		i.AwaitLive(t)
		_, err := i.GetMany(t.Context(), keys[:5])
		MustDo(t, err)
		AwaitIdle(t, i.Client)
	}
	w.Server.Config(t, "maxmemory-policy", "noeviction")
	w.Server.Config(t, "maxmemory", "1")
	if m, err := a.GetMany(t.Context(), keys); len(m) != 10 || err != nil {
		t.Errorf("GetMany: %v, %v", m, err)
	}
	a.MustGet(t, "0", V1)
	if n := a.Client.Stats().RedisErrors["oom"]; n == 0 {
		t.Error("no error was counted")
	}
	AwaitIdle(t, a.Client)

	// Redis rejects the lease for the Set. The old value must not remain in either tier.
	w.Put("1", V2)
	if err := a.Set(t.Context(), "1", V2); !errors.Is(err, cache.ErrNotKept) {
		t.Errorf("Set: %v; want ErrNotKept", err)
	}
	w.Lacks(t, a, "1", V1)
	a.MustGet(t, "1", V2)
	b.AwaitValue(t, "1", V2)
	w.Change(t, a, "2", V2)
	w.Lacks(t, a, "2", V1)
	a.MustGet(t, "2", V2)
	b.AwaitValue(t, "2", V2)
}

// Goroutines and connections must not accumulate while Redis accepts commands and never replies.
func TestOutage_GoroutineCountIsBounded(t *testing.T) {
	redistest.Slow(t)
	server := redistest.Start(t)
	proxy := redistest.NewProxy(t, server.Addr())
	db := &limitedDB{capacity: 1000, takes: 5 * time.Millisecond}
	i := openLimited(t, server.Client(t, func(o *redis.Options) { o.Addr = proxy.Addr() }), db, cache.Config{MaxLoads: 256}, cache.Policy{})
	base := runtime.NumGoroutine()
	proxy.BlackHole()
	var key atomic.Int64
	tr := startTraffic(500, []*Instance{i}, func() string { return fmt.Sprint(key.Add(1)) })
	defer tr.stop()
	most := 0
	for end := time.Now().Add(5 * time.Second); time.Now().Before(end); <-time.After(10 * time.Millisecond) {
		most = max(most, runtime.NumGoroutine()-base)
	}
	tr.stop()
	t.Logf("at most %d extra goroutines, %d connections in total, %d answers", most, proxy.Stats().Accepted, tr.asked.Load())
	if most > 300 {
		t.Errorf("%d goroutines more than before", most)
	}
	if n := proxy.Stats().Accepted; n > 100 {
		t.Errorf("%d connections in 5 s", n)
	}
	if n := tr.failed.Load(); n > 0 {
		t.Errorf("%d Gets failed: %v", n, *tr.first.Load())
	}
}

// After this failover, the address leads to the new primary, but open connections lead to the old one, which
// rejects writes as a replica. Those connections must be replaced.
func TestOutage_WritesResumeAfterAFailoverByAddress(t *testing.T) {
	old, successor := redistest.Start(t), redistest.Start(t)
	var at atomic.Pointer[redistest.Server]
	at.Store(old)
	w := NewWorldOn(t, old)
	dial := func(s *Setup) {
		s.Redis.Dialer = func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, at.Load().Addr())
		}
	}
	a, b := w.Instance(t, WithHeartbeat(FastHeartbeat), dial), w.Instance(t, WithHeartbeat(FastHeartbeat), dial)
	idle := w.Instance(t, WithHeartbeat(FastHeartbeat), dial) // it never sees a rejected write
	for _, i := range []*Instance{a, b, idle} {
		i.AwaitLive(t)
	}
	w.Put("k", V1)
	a.MustGet(t, "k", V1)
	b.MustGet(t, "k", V1)
	host, port, err := net.SplitHostPort(successor.Addr())
	MustDo(t, err)
	at.Store(successor)
	MustDo(t, old.Admin().ReplicaOf(t.Context(), host, port).Err())

	Eventually(t, "a write succeeds", func() bool { return a.Set(t.Context(), "seed", V1) == nil })
	for n := range 5 {
		value := fmt.Sprint("value ", n)
		w.Put("k", value)
		MustDo(t, a.Invalidate(t.Context(), "k"))
		b.AwaitValue(t, "k", value)
		AwaitIdle(t, a.Client)
	}
	Eventually(t, "the old server has no subscribers", func() bool {
		return len(old.Admin().PubSubChannels(t.Context(), "*").Val()) == 0 && len(successor.Admin().PubSubChannels(t.Context(), "*").Val()) > 0
	})
}
