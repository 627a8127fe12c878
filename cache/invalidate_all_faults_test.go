package cache_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// While an InvalidateAll is unconfirmed, this process bypasses Redis for all keys.
func TestInvalidateAll_BypassesRedisUntilConfirmed(t *testing.T) {
	w := newWorld(t)
	a, proxy, disconnect := w.cutOff(t)
	b := w.instance(t)
	w.put("k", v1)
	a.mustGet(t, "k", v1)
	a.client.Idle(t)
	b.mustGet(t, "k", v1)
	disconnect()
	w.put("k", v2)
	isUnconfirmed(t, "InvalidateAll", a.InvalidateAll(t.Context()))
	if s := a.Stats(); !s.Bypassed || s.InvalidatedAll != 1 || s.Overflowed != 0 {
		t.Errorf("%+v; want Redis to be bypassed", s)
	}
	if r, err := a.GetResult(t.Context(), "k"); r.Value != v2 || r.Why != cache.WhyBypassed || err != nil {
		t.Errorf("%+v, %v; want %s, bypassing Redis", r, err, v2)
	}
	proxy.Refuse(false)
	eventually(t, "a retry", func() bool { return !a.Stats().Bypassed })
	awaitRetries(t, 0)
	a.client.DropLocal()
	b.client.MissAnything()
	b.mustGetFrom(t, "k", v2, cache.TierLoader)
	b.client.Idle(t)
	b.mustGetFrom(t, "k", v2, cache.TierLocal)
	a.mustGetFrom(t, "k", v2, cache.TierRedis)

	// A canceled call continues in the background.
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	w.put("k", v3)
	if err := a.InvalidateAll(ctx); err != nil && !errors.Is(err, context.Canceled) {
		t.Errorf("%v; want the context's error", err)
	}
	a.mustGet(t, "k", v3)
	eventually(t, "it is confirmed", func() bool { return !a.Stats().Bypassed })
	b.client.MissAnything()
	b.mustGet(t, "k", v3)

	disconnect()
	isUnconfirmed(t, "InvalidateAll", a.InvalidateAll(t.Context()))
	proxy.Refuse(false)
	w.put("k", v1)
	if err := a.client.Close(); err != nil { // Close retries it
		t.Errorf("Close: %v", err)
	}
	b.client.MissAnything()
	b.mustGet(t, "k", v1)
	if err := a.InvalidateAll(t.Context()); !errors.Is(err, cache.ErrClosed) {
		t.Errorf("after Close: %v", err)
	}
}

// If a lost epoch restarted at an earlier number, invalidated entries would become valid again. It restarts
// from the server's time, and so never repeats.
func TestInvalidateAll_LostEpochRevivesNoEntries(t *testing.T) {
	redistest.Slow(t)
	// generations leaves entries of three epochs in both tiers.
	generations := func(t *testing.T, w *world, all ...*instance) (keys []string) {
		for n := range 3 {
			key := fmt.Sprint("of-", n)
			keys = append(keys, key)
			w.put(key, v1)
			for _, i := range all {
				i.mustGet(t, key, v1)
				i.client.Idle(t)
			}
			mustDo(t, all[0].InvalidateAll(t.Context()))
		}
		w.put("last", v1)
		for _, i := range all {
			i.mustGet(t, "last", v1)
			i.client.Idle(t)
		}
		for _, key := range append(keys, "last") {
			w.put(key, v2)
			w.holds(t, all[0], key, v1)
		}
		return keys
	}
	// after checks that no invalidated entry has become valid again.
	after := func(t *testing.T, w *world, keys []string, all ...*instance) {
		t.Helper()
		for _, i := range all {
			for _, key := range keys {
				i.mustGet(t, key, v2)
			}
			i.client.Idle(t)
		}
		mustDo(t, all[0].InvalidateAll(t.Context()))
		for _, i := range all[1:] {
			i.client.MissAnything() // simulates a bus gap
		}
		for _, key := range append(keys, "last") {
			w.put(key, v3)
			for _, i := range all {
				i.mustGet(t, key, v3)
			}
		}
	}
	t.Run("deleted", func(t *testing.T) {
		w := newWorld(t)
		a, b := w.instance(t, localTTL(cache.Off)), w.instance(t)
		keys := generations(t, w, a, b)
		mustDo(t, w.server.Admin().Del(t.Context(), cache.EpochKey(w.namespace, "users")).Err())
		b.client.MissAnything()
		after(t, w, keys, a, b, w.instance(t))
	})
	t.Run("evicted", func(t *testing.T) {
		w := newWorldOn(t, redistest.Start(t))
		a, b := w.instance(t, localTTL(cache.Off)), w.instance(t)
		keys := generations(t, w, a, b)
		rdb := w.server.Admin()
		w.server.Config(t, "maxmemory-policy", "allkeys-random")
		w.server.Config(t, "maxmemory", "3mb")
		epoch := cache.EpochKey(w.namespace, "users")
		for n := 0; rdb.Exists(t.Context(), epoch).Val() == 1; n++ {
			pipe := rdb.Pipeline()
			for k := range 1000 {
				pipe.Set(t.Context(), fmt.Sprint("filler-", n, "-", k), "filler", 0)
			}
			if _, err := pipe.Exec(t.Context()); err != nil || n > 1000 {
				t.Fatalf("after %d000 fillers: %v", n, err)
			}
		}
		b.client.MissAnything()
		after(t, w, keys, a, b, w.instance(t))
	})
	t.Run("restarted empty", func(t *testing.T) {
		w := newWorldOn(t, redistest.Start(t))
		change := func(s *setup) { withHeartbeat(fastHeartbeat)(s); shortBudgets(s) }
		a, b := w.instance(t, change), w.instance(t, change)
		a.awaitLive(t)
		b.awaitLive(t)
		for n := range 3 {
			w.put("k", v0)
			a.mustGet(t, "k", v0)
			b.mustGet(t, "k", v0)
			a.client.Idle(t)
			b.client.Idle(t)
			mustDo(t, a.InvalidateAll(t.Context()))
			eventually(t, "the message", func() bool { return b.client.Bus().Health().Received > uint64(n) })
		}
		w.put("k", v1)
		w.server.Kill(t)
		w.server.RestartEmpty(t)
		for _, i := range []*instance{a, b} {
			i.awaitValue(t, "k", v1)
			eventually(t, "the bus is live", i.live)
		}
		w.put("k", v2)
		eventually(t, "InvalidateAll is confirmed", func() bool { return a.InvalidateAll(t.Context()) == nil })
		a.mustGet(t, "k", v2)
		b.awaitValue(t, "k", v2)
	})
	t.Run("and the server's clock was set back", func(t *testing.T) {
		w := newWorld(t)
		a, b := w.instance(t, localTTL(cache.Off)), w.instance(t, localTTL(cache.Off))
		keys := generations(t, w, a, b)
		// Simulate a server clock that was an hour ahead, so that earlier epochs exceed its current time.
		rdb, epoch := w.server.Admin(), cache.EpochKey(w.namespace, "users")
		ahead := time.Now().Add(time.Hour).UnixMicro()
		mustDo(t, rdb.Set(t.Context(), epoch, ahead, 0).Err())
		for _, i := range []*instance{a, b} {
			for _, key := range keys {
				i.mustGet(t, key, v2)
			}
			i.client.Idle(t)
		}
		mustDo(t, rdb.Del(t.Context(), epoch).Err())
		after(t, w, keys, a, b)
		if now, err := rdb.Get(t.Context(), epoch).Int64(); now <= ahead || err != nil {
			t.Errorf("the epoch is %d, %v; want more than %d", now, err, ahead)
		}
	})
}

// An invalid value at the epoch's key is replaced.
func TestInvalidateAll_CorruptEpochIsReplaced(t *testing.T) {
	for name, corrupt := range map[string]func(*redis.Client, string) error{
		"a list":       func(c *redis.Client, key string) error { return c.LPush(t.Context(), key, "x").Err() },
		"no number":    func(c *redis.Client, key string) error { return c.Set(t.Context(), key, "many", 0).Err() },
		"nothing":      func(c *redis.Client, key string) error { return c.Set(t.Context(), key, "", 0).Err() },
		"zero":         func(c *redis.Client, key string) error { return c.Set(t.Context(), key, "0", 0).Err() },
		"a fraction":   func(c *redis.Client, key string) error { return c.Set(t.Context(), key, "1.5", 0).Err() },
		"less than it": func(c *redis.Client, key string) error { return c.Set(t.Context(), key, "17", 0).Err() },
		"too much": func(c *redis.Client, key string) error {
			return c.Set(t.Context(), key, "99999999999999999999999", 0).Err()
		},
		"not finite":   func(c *redis.Client, key string) error { return c.Set(t.Context(), key, "inf", 0).Err() },
		"not a number": func(c *redis.Client, key string) error { return c.Set(t.Context(), key, "nan", 0).Err() },
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			a := w.instance(t, localTTL(cache.Off))
			w.put("k", v1)
			a.mustGet(t, "k", v1)
			a.client.Idle(t)
			rdb, epoch := w.server.Admin(), cache.EpochKey(w.namespace, "users")
			mustDo(t, rdb.Del(t.Context(), epoch).Err())
			mustDo(t, corrupt(rdb, epoch))
			a.mustGet(t, "k", v1)
			a.client.Idle(t)
			a.mustGetFrom(t, "k", v1, cache.TierRedis)
			mustDo(t, a.InvalidateAll(t.Context()))
			w.put("k", v2)
			a.mustGetFrom(t, "k", v2, cache.TierLoader)
			a.client.Idle(t)
			a.mustGetFrom(t, "k", v2, cache.TierRedis)
			b := w.instance(t)
			b.mustGetFrom(t, "k", v2, cache.TierRedis)
		})
	}
}

// If Redis has no room for an epoch, no process uses Redis for the cache.
func TestInvalidateAll_RedisOutOfMemory(t *testing.T) {
	w := newWorldOn(t, redistest.Start(t))
	a, b := w.instance(t, localTTL(cache.Off)), w.instance(t, localTTL(cache.Off))
	w.put("k", v1)
	a.mustGet(t, "k", v1)
	a.client.Idle(t)
	w.server.Config(t, "maxmemory", "1")
	w.put("k", v2)
	mustDo(t, a.InvalidateAll(t.Context()))
	for range 2 {
		a.mustGetFrom(t, "k", v2, cache.TierLoader)
		b.mustGetFrom(t, "k", v2, cache.TierLoader)
	}
	if n := a.client.Stats().RedisErrors["oom"]; n == 0 {
		t.Error("no out-of-memory error was counted")
	}
	w.server.Config(t, "maxmemory", "0")
	for _, i := range []*instance{b, a} {
		eventually(t, "Redis is used again", func() bool {
			r, err := i.GetResult(t.Context(), "k")
			i.client.Idle(t)
			return r.Value == v2 && r.Tier == cache.TierRedis && err == nil
		})
	}
}

// The other nodes hold copies of the epoch, so their keys remain in use. No InvalidateAll is confirmed.
func TestInvalidateAll_EpochNodeIsDown(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	c := redistest.StartCluster(t, "--cluster-require-full-coverage", "no")
	p := newPair(t, clusterOf(c, time.Second), mode{local: true, bus: true}, shortBudgets)
	epoch := c.NodeFor(cache.EpochKey(p.namespace, "users"))
	here := p.keyOn(t, c, func(s *redistest.Server) bool { return s != epoch })
	p.both(t, here, v0)
	epoch.Kill(t)
	c.AwaitDead(t, epoch)
	p.a.client.MissAnything()
	r, err := p.a.GetResult(t.Context(), here)
	if r.Value != v0 || r.Tier != cache.TierRedis || err != nil {
		t.Errorf("%+v, %v; want it from Redis", r, err)
	}
	p.put(here, v1)
	isUnconfirmed(t, "InvalidateAll", p.a.InvalidateAll(t.Context()))
	epoch.StartAgain(t)
	c.AwaitOK(t)
	eventually(t, "nothing is pending", func() bool { return !p.a.Stats().Bypassed })
	p.live(t)
	p.a.awaitChange(t, here, v1)
	p.b.awaitChange(t, here, v1)
	eventually(t, "Redis is used again", func() bool {
		p.a.client.DropLocal()
		r, err := p.a.GetResult(t.Context(), here)
		p.a.client.Idle(t)
		return r.Value == v1 && r.Tier == cache.TierRedis && err == nil
	})
}

// interceptor is a go-redis hook that sees each command before it is sent. An error fails the command's round trip.
type interceptor func(redis.Cmder) error

func (interceptor) DialHook(next redis.DialHook) redis.DialHook { return next }

func (see interceptor) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		if err := see(cmd); err != nil {
			return err
		}
		return next(ctx, cmd)
	}
}

func (see interceptor) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		for _, cmd := range cmds {
			if err := see(cmd); err != nil {
				for _, cmd := range cmds {
					cmd.SetErr(err)
				}
				return err
			}
		}
		return next(ctx, cmds)
	}
}

// interceptedCluster returns a topology whose clients pass their commands for every node to a hook.
func interceptedCluster(c *redistest.Cluster, hook interceptor) *topology {
	direct := clusterOf(c, patience)
	return &topology{nodes: direct.nodes, client: func(t testing.TB, d *dialGate, db int) redis.UniversalClient {
		rdb := direct.client(t, d, db).(*redis.ClusterClient)
		rdb.OnNewNode(func(node *redis.Client) { node.AddHook(hook) })
		return rdb
	}}
}

// On a cluster, the message has its own round trip. If that fails, the call is unconfirmed and a retry sends the message.
func TestInvalidateAll_RetriesFailedMessageOnCluster(t *testing.T) {
	var failing atomic.Bool
	p := newPair(t, interceptedCluster(redistest.SharedCluster(t), func(cmd redis.Cmder) error {
		if failing.Load() && holds(cmd, "restore") { // the mode of the epoch script that publishes
			return io.ErrUnexpectedEOF
		}
		return nil
	}), mode{local: true, bus: true}, withHeartbeat(slowHeartbeat))
	p.both(t, "k", v0)
	p.put("k", v1)
	failing.Store(true)
	isUnconfirmed(t, "InvalidateAll", p.a.InvalidateAll(t.Context()))
	p.a.expect(t, "k", v1)
	failing.Store(false)
	p.b.awaitChange(t, "k", v1) // the slow heartbeat rules out a poll of the epoch
	eventually(t, "nothing is pending", func() bool { return !p.a.Stats().Bypassed })
}

// A process that cannot reach the epoch's node reads the copies when it is notified, so they must be written by then.
func TestInvalidateAll_ReachesProcessThatReadsEpochCopies(t *testing.T) {
	c := redistest.SharedCluster(t)
	var oldEpoch atomic.Pointer[string]
	copying := newGate(t)
	defer copying.open()
	reached := sync.OnceFunc(func() { close(copying.reached) })
	p := newPair(t, interceptedCluster(c, func(cmd redis.Cmder) error { // every process that sees a new epoch copies it
		isCopy := slices.ContainsFunc(stringArgs(cmd), func(arg string) bool { return strings.Contains(arg, ":s::users:{") })
		if old := oldEpoch.Load(); old != nil && isCopy && aScript(t.Context(), cmd) && !holds(cmd, *old) {
			reached()
			<-copying.opened
		}
		return nil
	}), mode{local: true, bus: true}, withHeartbeat(slowHeartbeat))
	epochKey := cache.EpochKey(p.namespace, "users")
	epochNode := c.NodeFor(epochKey)
	here := p.keyOn(t, c, func(s *redistest.Server) bool { return s != epochNode })
	p.both(t, here, v0)
	oldEpoch.Store(new(epochNode.Admin().Get(t.Context(), epochKey).Val()))

	var healed atomic.Bool
	defer healed.Store(true)
	p.topology = interceptedCluster(c, func(cmd redis.Cmder) error {
		if holds(cmd, epochKey) && !healed.Load() {
			return io.ErrUnexpectedEOF
		}
		return nil
	})
	reader := p.open(t, new(dialGate), 0)
	p.awaitNearest(t, reader, here, v0)
	awaitMessages := func() { // those of one node arrive in order
		received, m := reader.Stats().Received, p.a.client.Bus().Prepare("users", "another key")
		defer m.Done()
		mustDo(t, epochNode.Admin().Publish(t.Context(), m.Channel, m.Payload).Err())
		eventually(t, "the reader is notified", func() bool { return reader.Stats().Received > received })
	}

	p.put(here, v1)
	done := make(chan error, 1)
	go func() { done <- p.a.InvalidateAll(t.Context()) }()
	copying.await(t, "the write of the copies")
	awaitMessages()
	reader.expect(t, here, v0)
	copying.open()
	mustDo(t, receive(t, "InvalidateAll", done))
	awaitMessages()
	reader.expect(t, here, v1)
}

// Without a message, only the poll reveals an InvalidateAll, so it must read the copies if the epoch's node is unreachable.
func TestInvalidateAll_PollReadsEpochCopies(t *testing.T) {
	c := redistest.SharedCluster(t)
	p := newPair(t, clusterOf(c, patience), mode{}) // without a bus, these publish nothing
	epochKey := cache.EpochKey(p.namespace, "users")
	here := p.keyOn(t, c, func(s *redistest.Server) bool { return s != c.NodeFor(epochKey) })
	mustDo(t, p.a.InvalidateAll(t.Context())) // writes the copies
	p.both(t, here, v0)

	p.mode, p.topology = mode{local: true, bus: true}, interceptedCluster(c, func(cmd redis.Cmder) error {
		if holds(cmd, epochKey) {
			return io.ErrUnexpectedEOF
		}
		return nil
	})
	open := func(change ...func(*setup)) *instance {
		i := p.open(t, new(dialGate), 0, append(change, withHeartbeat(slowHeartbeat))...)
		p.awaitNearest(t, i, here, v0)
		return i
	}
	single, batch, noLoader := open(), open(), open(withoutLoader)
	pollAfterLocalHit := func() {
		for _, i := range []*instance{single, batch, noLoader} {
			i.mustGetFrom(t, here, v0, cache.TierLocal)
			i.client.Poll(t.Context())
		}
	}
	pollAfterLocalHit() // unchanged copies must keep the local entries

	p.put(here, v1)
	mustDo(t, p.a.InvalidateAll(t.Context()))
	pollAfterLocalHit()
	noLoader.mustMiss(t, here)
	if got, err := batch.GetMany(t.Context(), []string{here, "absent"}); got[here] != v1 || err != nil {
		t.Errorf("GetMany = %v, %v; want %s", got, err, v1)
	}
	single.expect(t, here, v1)
}

// The poll runs every four heartbeats, but not more often than every two seconds.
func TestInvalidateAll_UnpublishedCallIsFoundByNextPoll(t *testing.T) {
	for name, invalidate := range map[string]func(context.Context, *instance) error{
		"InvalidateAll":  func(ctx context.Context, i *instance) error { return i.InvalidateAll(ctx) },
		"InvalidateTags": func(ctx context.Context, i *instance) error { return i.client.InvalidateTags(ctx, "red") },
	} {
		for heartbeat, bound := range map[time.Duration]time.Duration{100 * time.Millisecond: 2 * time.Second, time.Second: 4 * time.Second} {
			t.Run(fmt.Sprint(name, " ", heartbeat), func(t *testing.T) {
				inFakeWorld(t, func(t *testing.T, w *world) {
					writer, reader := w.instance(t, tagged), w.instance(t, tagged, withHeartbeat(heartbeat)) // the writer has no bus
					w.put("k", "old|red")
					reader.awaitLocal(t, "k", "old|red")
					w.put("k", "new|red")
					mustDo(t, invalidate(t.Context(), writer))
					synctest.Wait()
					reader.mustGetFrom(t, "k", "old|red", cache.TierLocal)
					time.Sleep(bound)
					synctest.Wait()
					reader.mustGet(t, "k", "new|red")
				})
			})
		}
	}
}

// An operator deletes all keys, or the epoch of one cache, and no message announces it.
func TestInvalidateAll_ManualDeletionIsDetected(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	w := newWorldOn(t, redistest.Start(t))
	a := w.instance(t, withHeartbeat(fastHeartbeat))
	a.awaitLive(t)
	rdb := w.server.Admin()
	for name, drop := range map[string]func() error{
		"all":       func() error { return rdb.FlushAll(t.Context()).Err() },
		"the cache": func() error { return rdb.Del(t.Context(), cache.EpochKey(w.namespace, "users")).Err() },
	} {
		w.put("k", v1)
		mustDo(t, a.Invalidate(t.Context(), "k"))
		a.mustGet(t, "k", v1)
		a.client.Idle(t)
		a.mustGet(t, "k", v1)
		w.put("k", v2)
		mustDo(t, drop())
		eventually(t, name+": the new row is served", func() bool {
			v, err := a.Get(t.Context(), "k")
			return v == v2 && err == nil
		})
	}
}
