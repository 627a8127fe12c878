package transport_test

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/transport"
)

func open(t testing.TB, rdb redis.UniversalClient, budget time.Duration) *transport.Client {
	t.Helper()
	c := transport.New(rdb, budget)
	t.Cleanup(func() {
		if left := c.Close(ample); left != 0 {
			t.Errorf("%d round trips are still running", left)
		}
	})
	return c
}

// fill writes n keys, each with its name as its value.
func fill(t testing.TB, rdb redis.UniversalClient, prefix string, n int) {
	t.Helper()
	for i := range n {
		if err := rdb.Set(context.Background(), prefix+strconv.Itoa(i), prefix+strconv.Itoa(i), 0).Err(); err != nil {
			t.Fatal(err)
		}
	}
}

// readQueued queues reads readQueued blocked round trips, unblocks those, and returns the results.
func readQueued(t *testing.T, c *transport.Client, proxy *redistest.Proxy, keys []string) (answers map[string]string, trips uint64) {
	t.Helper()
	ctx := context.Background()
	proxy.Freeze(redistest.ToClient)
	var first, rest sync.WaitGroup
	occupyWorkers(t, c, &first, func(ctx context.Context) { c.Do(ctx, transport.NewCommand(ctx, "echo", "first")) })
	before := c.Trips()
	var mu sync.Mutex
	answers = map[string]string{}
	for _, key := range keys {
		rest.Go(func() {
			v, err := c.Get(ctx, key)
			if err != nil {
				v = err.Error()
			}
			mu.Lock()
			defer mu.Unlock()
			answers[key] = v
		})
	}
	awaitQueued(t, c, len(keys))
	proxy.Thaw()
	first.Wait()
	rest.Wait()
	return answers, c.Trips() - before
}

// occupyWorkers blocks both regular workers with one call each. The calls can be canceled, so they are not direct.
func occupyWorkers(t testing.TB, c *transport.Client, calls *sync.WaitGroup, call func(context.Context)) {
	t.Helper()
	eventually(t, "all workers are idle", func() bool { return c.Busy() == 0 })
	for n := range 2 {
		calls.Go(func() { call(t.Context()) })
		eventually(t, fmt.Sprintf("trip %d hangs", n+1), func() bool { return c.Busy() == n+1 })
	}
}

func awaitQueued(t testing.TB, c *transport.Client, n int) {
	t.Helper()
	eventually(t, fmt.Sprintf("%d calls are queued", n), func() bool { return c.Waiting() == n })
}

// TestClient_BatchesQueuedReads checks that reads queued readQueued hung round trips are sent together, and
// that each gets the reply that GET would give.
func TestClient_BatchesQueuedReads(t *testing.T) {
	server := redistest.Start(t)
	proxy := redistest.NewProxy(t, server.Addr())
	c := open(t, server.Client(t, func(o *redis.Options) { o.Addr = proxy.Addr() }), ample)
	fill(t, server.Admin(), "k", 50)
	if err := server.Admin().HSet(context.Background(), "hash", "f", "v").Err(); err != nil {
		t.Fatal(err)
	}
	keys := []string{"hash", "nothing"}
	for i := range 50 {
		keys = append(keys, "k"+strconv.Itoa(i))
	}
	answers, trips := readQueued(t, c, proxy, keys)
	for key, got := range answers {
		want := key
		if key == "hash" || key == "nothing" {
			want = redis.Nil.Error()
		}
		if got != want {
			t.Errorf("%s: %q, want %q", key, got, want)
		}
	}
	if trips > 2 { // the two workers may each take a part
		t.Errorf("%d round trips for %d queued reads", trips, len(keys))
	}
}

func TestClient_FallsBackToGETWithoutMGETPermission(t *testing.T) {
	server := redistest.Start(t)
	if err := server.Admin().Do(t.Context(), "acl", "setuser", "plain", "on", ">x", "~*", "+@all", "-mget").Err(); err != nil {
		t.Fatal(err)
	}
	proxy := redistest.NewProxy(t, server.Addr())
	c := open(t, server.Client(t, func(o *redis.Options) { o.Addr, o.Username, o.Password = proxy.Addr(), "plain", "x" }), ample)
	fill(t, server.Admin(), "k", 10)
	var keys []string
	for i := range 10 {
		keys = append(keys, "k"+strconv.Itoa(i))
	}
	answers, _ := readQueued(t, c, proxy, keys)
	for key, got := range answers {
		if got != key {
			t.Errorf("%s: %q", key, got)
		}
	}
}

// TestClient_WaiterLeavesWithItsContext checks that a waiter returns when its context ends, and that its
// command is then not sent.
func TestClient_WaiterLeavesWithItsContext(t *testing.T) {
	server := redistest.Start(t)
	proxy := redistest.NewProxy(t, server.Addr())
	c := open(t, server.Client(t, func(o *redis.Options) { o.Addr = proxy.Addr() }), ample)
	ctx := context.Background()
	proxy.Freeze(redistest.ToClient)
	var first sync.WaitGroup
	occupyWorkers(t, c, &first, func(ctx context.Context) { c.Do(ctx, transport.NewCommand(ctx, "echo", "first")) })
	cancelable, cancel := context.WithCancel(ctx)
	left := make(chan error, 1)
	go func() { left <- c.Do(cancelable, transport.NewCommand(ctx, "incr", "canceled")) }()
	awaitQueued(t, c, 1)
	cancel()
	if err := <-left; !errors.Is(err, context.Canceled) {
		t.Errorf("the canceled call returned %v", err)
	}
	proxy.Thaw()
	first.Wait()
	if err := c.Do(ctx, transport.NewCommand(ctx, "ping")); err != nil {
		t.Fatal(err)
	}
	if n, err := server.Admin().Exists(ctx, "canceled").Result(); n != 0 || err != nil {
		t.Errorf("the canceled command ran: %d, %v", n, err)
	}
}

// TestClient_DeadConnectionDoesNotBlockOthers checks that later calls use other connections while two round
// trips hang for their whole budget.
func TestClient_DeadConnectionDoesNotBlockOthers(t *testing.T) {
	redistest.Slow(t)
	server := redistest.Start(t)
	proxy := redistest.NewProxy(t, server.Addr())
	proxy.Only("blpop") // freezes the connections that carry this command
	const budget = 2 * time.Second
	c := open(t, server.Client(t, func(o *redis.Options) { o.Addr = proxy.Addr() }), budget)
	fill(t, server.Admin(), "k", 1)
	ctx := context.Background()
	var stuck sync.WaitGroup
	occupyWorkers(t, c, &stuck, func(ctx context.Context) {
		if err := c.Do(ctx, transport.NewCommand(ctx, "blpop", "never", 0)); transport.Classify(err) != transport.Timeout {
			t.Errorf("a call that hangs: %v", err)
		}
	})
	began := time.Now()
	for i := range 20 {
		if v, err := c.Get(ctx, "k0"); v != "k0" || err != nil {
			t.Fatalf("concurrent read %d: %q, %v after %v", i, v, err, time.Since(began))
		}
	}
	stuck.Wait()
}

func TestCluster_UnresponsiveNodeDelaysOnlyItsKeys(t *testing.T) {
	redistest.Slow(t)
	cluster := redistest.StartCluster(t)
	rdb := cluster.Client(t)
	c := open(t, rdb, 500*time.Millisecond)
	ctx := context.Background()
	keys := map[*redistest.Server]string{}
	for i := 0; len(keys) < 3; i++ {
		key := fmt.Sprintf("k%d", i)
		keys[cluster.NodeFor(key)] = key
	}
	var commands []*transport.Command
	for _, key := range keys {
		if err := rdb.Set(ctx, key, key, 0).Err(); err != nil {
			t.Fatal(err)
		}
		commands = append(commands, transport.NewCommand(ctx, "get", key))
	}
	if err := c.Do(ctx, commands...); err != nil {
		t.Fatal(err)
	}
	paused := cluster.Nodes()[1]
	paused.Pause(t)
	again := make([]*transport.Command, len(commands))
	for i, cmd := range commands {
		again[i] = cmd.Copy(ctx)
	}
	if err := c.Do(ctx, again...); err != nil {
		t.Fatalf("a batch over all nodes: %v", err)
	}
	for _, cmd := range again {
		if key := cmd.Key(); cluster.NodeFor(key) == paused {
			if transport.Classify(cmd.Err()) != transport.Timeout {
				t.Errorf("the key of the paused node: %v", cmd)
			}
		} else if v, err := cmd.Text(); v != key || err != nil {
			t.Errorf("%s, on a healthy node: %q, %v", key, v, err)
		}
	}
	paused.Resume(t)
	cluster.AwaitOK(t)
	for _, key := range keys {
		for deadline := time.Now().Add(ample); ; time.Sleep(5 * time.Millisecond) {
			if v, err := c.Get(ctx, key); v == key && err == nil {
				break
			}
			if time.Now().After(deadline) {
				t.Fatalf("%s is still unavailable", key)
			}
		}
	}
}

// TestClose_RejectsLaterCalls checks that a closed client rejects calls, and that Close is safe at any
// time.
func TestClose_RejectsLaterCalls(t *testing.T) {
	server := redistest.Shared(t)
	ctx := context.Background()
	for range 20 {
		c := transport.New(server.Client(t), ample)
		var calls sync.WaitGroup
		for range 8 {
			calls.Go(func() {
				for range 50 {
					if _, err := c.Get(ctx, "nothing"); !errors.Is(err, redis.Nil) && !errors.Is(err, redis.ErrClosed) {
						t.Errorf("a read during Close: %v", err)
					}
				}
			})
		}
		if left := c.Close(ample); left != 0 {
			t.Errorf("%d calls are still running", left)
		}
		calls.Wait()
		if err := c.Do(ctx, transport.NewCommand(ctx, "ping")); !errors.Is(err, redis.ErrClosed) {
			t.Errorf("a call after Close: %v", err)
		}
	}
}
