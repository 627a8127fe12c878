package topology

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// faultyRedis is a Redis with fault injection, and two instances that use it. Their clients have go-redis's
// default timeouts and retries, which must not affect the cache.
type faultyRedis struct {
	*Source
	namespace string
	budgets   [2]time.Duration // read and write
	server    *redistest.Server
	sentinel  *redistest.Sentinel
	cluster   *redistest.Cluster
	rdb       redis.UniversalClient // the client of a
	a, b      *Instance

	test    testing.TB
	mu      sync.Mutex
	proxies map[string]*redistest.Proxy // by target address
}

// newFaultyRedis starts a Redis with the given topology.
func newFaultyRedis(t testing.TB, on, coverage string, budgets [2]time.Duration) *faultyRedis {
	w := &faultyRedis{
		Source: &Source{Rows: map[string]string{}}, namespace: "faultyRedis", budgets: budgets, test: t, proxies: map[string]*redistest.Proxy{},
	}
	switch on {
	case "standalone":
		w.server = redistest.Start(t)
	case "sentinel":
		w.sentinel = redistest.StartSentinel(t)
	case "cluster":
		w.cluster = redistest.StartCluster(t, "--cluster-require-full-coverage", coverage)
		// Keep the epoch off the node that dies; TestInvalidateAll_EpochNodeIsDown covers that case.
		for n := 0; w.cluster.NodeFor(EpochKey(w.namespace, "users")) == w.cluster.Nodes()[0]; n++ {
			w.namespace = fmt.Sprint("faultyRedis-", n)
		}
	}
	w.a, w.rdb = w.open(t)
	w.b, _ = w.open(t)
	return w
}

// nodes are the servers that hold data.
func (w *faultyRedis) nodes() []*redistest.Server {
	switch {
	case w.cluster != nil:
		return w.cluster.Nodes()
	case w.sentinel != nil:
		return []*redistest.Server{w.sentinel.Master(), w.sentinel.Replica()}
	}
	return []*redistest.Server{w.server}
}

func (w *faultyRedis) primaries() int {
	if w.cluster != nil {
		return len(w.cluster.Nodes())
	}
	return 1
}

// client returns a Redis client that connects through the proxies.
func (w *faultyRedis) client(t testing.TB) redis.UniversalClient {
	switch {
	case w.cluster != nil:
		return w.cluster.Client(t, func(o *redis.ClusterOptions) { o.Dialer = w.dial })
	case w.sentinel != nil:
		return w.sentinel.Client(t, func(o *redis.FailoverOptions) { o.Dialer = w.dial })
	}
	return w.server.Client(t, func(o *redis.Options) { o.Dialer = w.dial })
}

func (w *faultyRedis) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	if w.sentinel == nil || addr != w.sentinel.Addr() {
		addr = w.proxy(addr).Addr()
	}
	return new(net.Dialer).DialContext(ctx, network, addr)
}

func (w *faultyRedis) proxy(addr string) *redistest.Proxy {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.proxies[addr] == nil {
		w.proxies[addr] = redistest.NewProxy(w.test, addr)
	}
	return w.proxies[addr]
}

// eachProxy calls do for the proxy of every node.
func (w *faultyRedis) eachProxy(do func(*redistest.Proxy)) {
	for _, node := range w.nodes() {
		do(w.proxy(node.Addr()))
	}
}

// open opens an instance and waits until its bus is live.
func (w *faultyRedis) open(t testing.TB) (*Instance, redis.UniversalClient) {
	t.Helper()
	rdb := w.client(t)
	client, err := cache.Open(rdb, cache.Config{
		Namespace: w.namespace, ReadBudget: w.budgets[0], WriteBudget: w.budgets[1], Heartbeat: 100 * time.Millisecond,
		DegradedTTL: 100 * time.Millisecond, Logger: slog.New(slog.DiscardHandler),
	})
	MustDo(t, err)
	t.Cleanup(func() { client.Close() }) // a failed Close is caught by the leak check
	users, err := cache.New(client, "users", w.Load, cache.Policy{TTL: time.Hour})
	MustDo(t, err)
	i := &Instance{Cache: users, Client: client}
	Eventually(t, "the bus is live", i.Live)
	return i, rdb
}

// keys returns the names of n rows on the wanted nodes.
func (w *faultyRedis) keys(t testing.TB, n int, wanted func(*faultyRedis, *redistest.Server) bool) (keys []string) {
	for i := 0; len(keys) < n; i++ {
		key := fmt.Sprint("row-", i)
		if wanted == nil || wanted(w, w.cluster.NodeFor(w.a.PhysicalKey(t, key))) {
			keys = append(keys, key)
		}
	}
	return keys
}

// fault is a failure and its expected effect on calls. The table in docs/limits.md is generated from these.
type fault struct {
	name     string
	on       string // the topologies to which it applies
	coverage string // whether a cluster requires full coverage
	hangs    bool   // calls end by timeout, so budgets are short; otherwise they are long, to tolerate a busy machine
	begin    func(*testing.T, *faultyRedis) (end func())
	wanted   func(*faultyRedis, *redistest.Server) bool // selects the nodes of the tested keys; nil means any

	reads   string // the source of results for Get and GetMany
	writes  string // the result of Update and Invalidate
	counted string // the error kinds in ClientStats.RedisErrors; slashes separate alternatives
	breaker string // opens, closed or refusing
}

const (
	byRedis     = "Redis"
	byLoader    = "loader"
	written     = "nil"
	unconfirmed = "ErrUnconfirmed"
	opens       = "opens"
	closed      = "stays closed"
	refusing    = "counts as open"
)

// row returns the fault's line in the documented table.
func (f *fault) row() string {
	return fmt.Sprintf("| %s | %s | %s | %s | %s |", f.name, f.reads, f.writes, f.counted, f.breaker)
}

// The documented table must state what TestFaultMatrix_EveryFaultAndCall_Long verifies.
func TestFaultMatrix_MatchesTheDocumentation(t *testing.T) {
	table := "| Fault | Reads come from | Writes return | Counted as | Circuit breaker |\n|---|---|---|---|---|\n"
	for _, f := range faults {
		table += f.row() + "\n"
	}
	doc, err := os.ReadFile("../../../../docs/limits.md")
	MustDo(t, err)
	if !strings.Contains(string(doc), table) {
		t.Errorf("docs/limits.md must hold this table:\n%s", table)
	}
}

// TestFaultMatrix_EveryFaultAndCall_Long runs each call under each fault, on every applicable topology.
func TestFaultMatrix_EveryFaultAndCall_Long(t *testing.T) {
	for _, f := range faults {
		for _, on := range strings.Fields(f.on) {
			t.Run(f.name+", "+on, func(t *testing.T) {
				t.Parallel()
				f.test(t, on)
			})
		}
	}
}

func (f *fault) test(t *testing.T, on string) {
	budgets := [2]time.Duration{Patience, Patience}
	if f.hangs {
		budgets = [2]time.Duration{100 * time.Millisecond, 250 * time.Millisecond}
	}
	w := newFaultyRedis(t, on, f.coverage, budgets)
	keys := w.keys(t, 42, f.wanted)
	updated, invalidated := keys[40], keys[41]
	for _, key := range keys {
		w.Put(key, V1)
	}
	for _, i := range []*Instance{w.a, w.b} {
		m, err := i.GetMany(t.Context(), keys)
		if len(m) != len(keys) || err != nil {
			t.Fatalf("before: %d of %d keys, %v", len(m), len(keys), err)
		}
		AwaitIdle(t, i.Client)
	}
	DropLocal(w.a.Client)
	before := w.a.Client.Stats().RedisErrors

	end := f.begin(t, w)
	if f.breaker == refusing {
		Eventually(t, "every node has refused three heartbeats", func() bool { return w.a.Client.Stats().OpenBreakers == w.primaries() })
	}
	f.reading(t, w, keys[:40])
	f.writing(t, w, updated, invalidated)
	f.counting(t, before, w.a.Client.Stats())
	end()

	// After recovery, all instances use Redis again and the pending deletes are applied.
	for _, i := range []*Instance{w.a, w.b} {
		Eventually(t, "Redis is used again", func() bool {
			DropLocal(i.Client)
			r, err := i.GetResult(t.Context(), keys[0])
			AwaitIdle(t, i.Client)
			return err == nil && r.Value == V1 && r.Tier == cache.TierRedis
		})
	}
	Eventually(t, "nothing is pending", func() bool { return w.a.Stats().UnconfirmedKeys == 0 })
	Eventually(t, "the bus is live", w.a.Live)
	fresh, _ := w.open(t)
	for _, key := range []string{updated, invalidated} {
		expect(t, fresh, key, V2)
		expect(t, w.a, key, V2)
		awaitChange(t, w.b, key, V2)
	}
	Eventually(t, "a healthy Redis", func() bool {
		DropLocal(w.a.Client)
		_, err := w.a.GetMany(t.Context(), keys)
		MustDo(t, err)
		return w.a.Client.Stats().OpenBreakers == 0
	})
}

// bounded checks the duration of a call. go-redis's own timeouts would take 5 s or more.
func (w *faultyRedis) bounded(t *testing.T, call string, do func()) {
	t.Helper()
	began := time.Now()
	do()
	if took, most := time.Since(began), 2*(w.budgets[0]+w.budgets[1])+2*time.Second; took > most {
		t.Errorf("%s took %v, more than %v", call, took, most)
	}
}

// reading checks the source of results for keys that only Redis holds.
func (f *fault) reading(t *testing.T, w *faultyRedis, keys []string) {
	t.Helper()
	tier := cache.TierRedis
	if f.reads == byLoader {
		tier = cache.TierLoader
	}
	for _, key := range keys[:20] {
		w.bounded(t, "Get", func() {
			if r, err := w.a.GetResult(t.Context(), key); err != nil || r.Value != V1 || r.Tier != tier {
				t.Errorf("Get of %s: %+v, %v; want it from %v", key, r, err, tier)
			}
		})
	}
	loads := w.Loads()
	w.bounded(t, "GetMany", func() {
		m, err := w.a.GetMany(t.Context(), keys[20:])
		if err != nil || len(m) != 20 {
			t.Errorf("GetMany: %d of 20 keys, %v", len(m), err)
		}
		for key, v := range m {
			if v != V1 {
				t.Errorf("GetMany: %s is %q", key, v)
			}
		}
	})
	if loaded := w.Loads() > loads; loaded != (f.reads == byLoader) {
		t.Errorf("GetMany called the loader: %v; want results from: %s", loaded, f.reads)
	}
}

// writing checks the errors of writes, and that this instance reads its own writes regardless.
func (f *fault) writing(t *testing.T, w *faultyRedis, updated, invalidated string) {
	t.Helper()
	checkErr := func(call string, err error) {
		if f.writes == written && err != nil || f.writes == unconfirmed && !errors.Is(err, cache.ErrUnconfirmed) {
			t.Errorf("%s: %v; want %s", call, err, f.writes)
		}
	}
	w.bounded(t, "Update", func() {
		v, err := w.a.Update(t.Context(), updated, func(context.Context) (string, error) { w.Put(updated, V2); return V2, nil })
		if v != V2 {
			t.Errorf("Update returned %q", v)
		}
		checkErr("Update", err)
	})
	w.Put(invalidated, V2)
	w.bounded(t, "Invalidate", func() { checkErr("Invalidate", w.a.Invalidate(t.Context(), invalidated)) })
	expect(t, w.a, updated, V2)
	expect(t, w.a, invalidated, V2)
}

// counting checks the error counters.
func (f *fault) counting(t *testing.T, before map[string]uint64, stats cache.ClientStats) {
	t.Helper()
	kinds := map[string]bool{}
	for kind, n := range stats.RedisErrors {
		if n > before[kind] {
			kinds[kind] = true
		}
	}
	opened := kinds["breaker_open"]
	delete(kinds, "breaker_open")
	if opened != (f.breaker == opens) {
		t.Errorf("breaker opened: %v; want %s: %v", opened, f.breaker, stats.RedisErrors)
	}
	if len(kinds) == 0 {
		kinds["nothing"] = true
	}
	found := false
	for _, kind := range strings.Split(f.counted, " / ") {
		found = found || kinds[kind]
		delete(kinds, kind)
	}
	if !found || len(kinds) > 0 && !f.hangs {
		t.Errorf("counted %v; want %q", stats.RedisErrors, f.counted)
	}
}
