package faults

import (
	"context"
	"errors"
	"maps"
	"net"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// published counts the messages that were published on a server.
func published(t testing.TB, server *redistest.Server) int { return Calls(t, server, "publish") }

func TestBus_LoadCompletionIsPublishedOnceForWaiters(t *testing.T) {
	w := NewWorldOn(t, redistest.Start(t))
	a, b, c := w.Instance(t, WithHeartbeat(SlowHeartbeat)), w.Instance(t, WithHeartbeat(SlowHeartbeat)), w.Instance(t, WithHeartbeat(SlowHeartbeat))
	Eventually(t, "the first beats", func() bool { return published(t, w.Server) == 3 })
	w.Put("k", V1)
	a.MustGet(t, "k", V1)
	AwaitIdle(t, a.Client)
	if n := published(t, w.Server); n != 3 {
		t.Errorf("%d messages for a load without waiters", n-3)
	}

	w.Put("awaited", V1)
	gate, first := w.StartHeld(t, a, "awaited")
	others := []<-chan Answer[string]{b.StartGet(t.Context(), "awaited"), c.StartGet(t.Context(), "awaited")}
	marked := func() bool { raw := w.Raw(t, a, "awaited"); return len(raw) > 6 && raw[4:6] == "l\x02" }
	Eventually(t, "both waiters are registered in Redis", func() bool { return b.Stats().LeaseWaits+c.Stats().LeaseWaits == 2 && marked() })
	gate.Open()
	for _, one := range append(others, first) {
		Receive(t, "a caller", one).Must(t, V1)
	}
	AwaitIdle(t, a.Client)
	if n := published(t, w.Server); n != 4 {
		t.Errorf("%d messages for a load with two waiters, want 1", n-3)
	}
	if n := w.Loads(); n != 2 {
		t.Errorf("%d loads, want 2", n)
	}
}

// After a wait of several seconds, the next poll can be 100 ms away, so a message must wake the waiter.
func TestBus_WakesLeaseWaiters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := NewFake(t)
		const slow = 5*time.Second + 20*time.Millisecond
		dial := func() *cache.Cache[int, string] {
			rdb := redis.NewClient(&redis.Options{
				Addr:   "127.0.0.1:1", // never dialed
				Dialer: func(context.Context, string, string) (net.Conn, error) { return server.Dial() },
			})
			t.Cleanup(func() { _ = rdb.Close() })
			client := Open(t, rdb, cache.Config{Heartbeat: 500 * time.Millisecond})
			Eventually(t, "the bus is live", client.Bus().Live)
			return MustNew(t, client, "user", func(ctx context.Context, keys []int) (map[int]string, error) {
				time.Sleep(slow)
				return LoadText(ctx, keys)
			}, cache.Policy{TTL: time.Hour, LeaseWait: 10 * time.Second}) // no hedging
		}
		a, b := dial(), dial()
		began := time.Now()
		go func() { _, _ = a.Get(t.Context(), 1) }()
		synctest.Wait()
		r, err := b.GetResult(t.Context(), 1)
		if took := time.Since(began); r.Tier != cache.TierRedis || err != nil || took != slow {
			t.Errorf("%+v, %v after %v; want the other process's value when it is filled, after %v", r, err, took, slow)
		}
	})
}

func TestBus_EntriesExpireEarlyWhileDown(t *testing.T) {
	redistest.Slow(t)
	w := NewWorld(t)
	live := w.Instance(t, WithHeartbeat(SlowHeartbeat))
	proxy := redistest.NewProxy(t, w.Server.Addr())
	proxy.Only("subscribe")
	proxy.BlackHole()
	cutOff := w.Instance(t, Through(proxy), WithHeartbeat(FastHeartbeat), LongDegradedTTL)
	w.Put("k", V1)
	live.AwaitLive(t)
	live.AwaitLocal(t, "k", V1)
	cutOff.AwaitLocal(t, "k", V1)
	w.Change(t, live, "k", V2) // the other instance misses this
	live.AwaitLocal(t, "k", V2)
	cutOff.AwaitValue(t, "k", V2)
	if cutOff.Client.Bus().Live() || cutOff.Stats().Received > 0 {
		t.Error("the subscription was not interrupted")
	}
	cutOff.AwaitLocal(t, "k", V2)
	Eventually(t, "that ends too", func() bool { r, _ := cutOff.GetResult(t.Context(), "k"); return r.Tier == cache.TierRedis })
	live.MustGetFrom(t, "k", V2, cache.TierLocal) // cached before the fault
	proxy.Heal()
}

func TestBus_DeniedPublishReturnsErrUnpublished(t *testing.T) {
	server := redistest.Start(t)
	MustDo(t, server.Admin().Do(t.Context(), "acl", "setuser", "mute", "on", ">x", "~*", "+@all", "resetchannels").Err())
	w := NewWorldOn(t, server)
	s := Setup{Config: cache.Config{Namespace: w.Namespace, ReadBudget: Patience, WriteBudget: Patience}, Loader: w.Load}
	WithHeartbeat(FastHeartbeat)(&s)
	mute := OpenInstance(t, server.Client(t, func(o *redis.Options) { o.Username, o.Password = "mute", "x" }), s)
	t.Cleanup(func() { MustDo(t, mute.Client.Close()) })
	is := func(what string, err error) {
		t.Helper()
		if !errors.Is(err, cache.ErrUnpublished) || errors.Is(err, cache.ErrUnconfirmed) || !strings.Contains(err.Error(), "publish") {
			t.Errorf("%s returned %v", what, err)
		}
	}
	w.Put("k", V1)
	mute.MustGet(t, "k", V1)
	AwaitIdle(t, mute.Client)
	w.Holds(t, mute, "k", V1)
	w.Put("k", V2)
	err := mute.Invalidate(t.Context(), "k")
	is("Invalidate", err)
	var failed *cache.KeyErrors[string]
	if !errors.As(err, &failed) || failed.ByKey["k"] == nil {
		t.Errorf("%v does not name the key", err)
	}
	w.Lacks(t, mute, "k", V1)
	mute.MustGet(t, "k", V2)
	AwaitIdle(t, mute.Client)
	w.Holds(t, mute, "k", V2) // Redis is still used for the key

	v, err := mute.Update(t.Context(), "k", func(context.Context) (string, error) { w.Put("k", V3); return V3, nil })
	is("Update", err)
	if v != V3 {
		t.Errorf("Update returned %q with its error, want %s", v, V3)
	}
	w.Holds(t, mute, "k", V3)
	mute.MustGet(t, "k", V3)
	if s := mute.Stats(); s.Unpublished != 2 || s.Unconfirmed != 0 || s.UnconfirmedKeys != 0 {
		t.Errorf("%+v; want 2 messages that were not published, and nothing unconfirmed", s)
	}
	if mute.Client.Stats().RedisErrors["denied"] == 0 || mute.Client.Bus().Live() {
		t.Errorf("%v, live %v", mute.Client.Stats().RedisErrors, mute.Client.Bus().Live())
	}
}

// Each of n processes receives n heartbeats per interval, and every message that one of them publishes.
func TestBus_TrafficScalesWithProcessCount(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	const n = 50
	server := redistest.Start(t)
	rdb := server.Client(t, func(o *redis.Options) { o.PoolSize = 2 * n })
	admin := server.Admin()
	var clients []*cache.Client
	for range n {
		clients = append(clients, Open(t, rdb, cache.Config{Namespace: "many", Heartbeat: 400 * time.Millisecond, WriteBudget: Patience}))
	}
	users := MustNew(t, clients[0], "user", LoadText[int], cache.Policy{TTL: time.Hour})
	for _, c := range clients {
		Eventually(t, "all buses are live", c.Bus().Live)
	}
	common := "many:b:{many:0}"
	var own []string
	Eventually(t, "each bus has a private heartbeat channel", func() bool {
		var err error
		own, err = admin.PubSubChannels(t.Context(), common+":[0-9a-f]*").Result()
		MustDo(t, err)
		receivers, err := admin.PubSubNumSub(t.Context(), append(own, common)...).Result()
		MustDo(t, err)
		for _, channel := range own {
			if receivers[channel] != 1 {
				return false
			}
		}
		return len(own) == n && receivers[common] == n
	})
	watch := rdb.PSubscribe(t.Context(), common+"*")
	defer watch.Close()
	_, err := watch.Receive(t.Context())
	MustDo(t, err)
	// until counts the published messages until a channel has carried a given number.
	until := func(last string, times int) map[string]int {
		seen := map[string]int{}
		for deadline := time.Now().Add(Patience); seen[last] < times; {
			if time.Now().After(deadline) {
				t.Fatalf("within %v only %v", Patience, seen)
			}
			received, err := watch.ReceiveTimeout(t.Context(), Patience)
			MustDo(t, err)
			m := received.(*redis.Message)
			if strings.Contains(m.Payload, "\x00count") {
				m.Channel = "counts"
			}
			seen[m.Channel]++
		}
		return seen
	}
	if seen := until(own[0], 3); seen[common]+seen["counts"] != 0 {
		t.Errorf("idle processes broadcast messages: %v", seen)
	}
	MustDo(t, users.Invalidate(t.Context(), 1))
	until(common, 3) // the message and two announcements
	if more := until(own[0], 3)[common]; more != 0 {
		t.Errorf("one invalidation broadcast %d messages, want 3", 3+more)
	}
	if counts := until(own[0], 3)["counts"]; counts != 0 {
		t.Errorf("the subscribers were counted %d times after the traffic had ended", counts)
	}
	for i, c := range clients[1:] {
		if h := c.Bus().Health(); h.Received > 1 {
			t.Errorf("client %d: %+v; want 1 message received", i+1, h)
		}
	}
}

// The test lists the exact commands that each call sends while the bus is enabled.
func TestBus_ExactCommandsPerCall(t *testing.T) {
	server := redistest.Start(t) // dedicated, because the server counts all clients
	a := Open(t, server.Client(t, CountedClient), cache.Config{
		Namespace: server.Prefix(t), Heartbeat: SlowHeartbeat, ReadBudget: Patience, WriteBudget: Patience,
	})
	users := MustNew(t, a, "user", LoadText[int], cache.Policy{TTL: time.Hour})
	ctx := t.Context()
	get := func(key int) func() error {
		return func() error { _, err := users.Get(ctx, key); return err }
	}
	update := func() error {
		_, err := users.Update(ctx, 1, func(context.Context) (string, error) { return "new", nil })
		return err
	}
	Eventually(t, "the first beat", func() bool { return a.Bus().Live() && published(t, server) == 1 })
	LoadFillScripts(t, server)
	for _, teach := range []func() error{get(0), update, func() error { return users.Invalidate(ctx, 1) }} {
		MustDo(t, teach())
	}
	ProbeShards(t, users)
	AwaitIdle(t, a)
	expect := func(what string, trips, messages int, want map[string]int, f func() error) {
		t.Helper()
		before, tripsBefore := published(t, server), a.Stats().RoundTrips
		seen := server.Commands(t, func() {
			if err := f(); err != nil {
				t.Error(err)
			}
			AwaitIdle(t, a)
		})
		made, announced := int(a.Stats().RoundTrips-tripsBefore), published(t, server)-before
		if !maps.Equal(seen, want) || made != trips || announced != messages {
			t.Errorf("%s: the server saw %v in %d round trips and %d messages, want %v in %d and %d", what, seen, made, announced, want, trips, messages)
		}
	}
	expect("a miss", 3, 0, map[string]int{"get": 1, "set": 1, "evalsha": 1}, get(4))
	expect("a miss after an invalidation", 2, 0, map[string]int{"set": 1, "evalsha": 1}, get(1))
	expect("a local hit", 0, 0, map[string]int{}, get(1))
	DropLocal(a)
	expect("a Redis hit", 1, 0, map[string]int{"get": 1}, get(1))
	expect("an invalidation", 1, 1, map[string]int{"evalsha": 1}, func() error { return users.Invalidate(ctx, 1) })
	expect("one of three keys", 1, 1, map[string]int{"evalsha": 1}, func() error { return users.Invalidate(ctx, 1, 2, 3) })
	expect("an update", 2, 1, map[string]int{"evalsha": 2}, update)
	expect("a set", 2, 1, map[string]int{"evalsha": 2}, func() error { return users.Set(ctx, 1, "new") })
}

// The value is cached despite the error, so the caller must get a copy from Hooks.Clone.
func TestBus_ValueReturnedWithErrUnpublishedIsCloned(t *testing.T) {
	server := redistest.Start(t)
	MustDo(t, server.Admin().Do(t.Context(), "acl", "setuser", "mute", "on", ">x", "~*", "+@all", "resetchannels").Err())
	client := Open(t, server.Client(t, func(o *redis.Options) { o.Username, o.Password = "mute", "x" }), cache.Config{
		Heartbeat: FastHeartbeat, ReadBudget: Patience, WriteBudget: Patience, DegradedTTL: time.Hour,
	})
	rows := MustNew(t, client, "row", func(context.Context, []string) (map[string][]string, error) { return nil, nil },
		cache.Policy{TTL: time.Hour}, cache.Hooks[string, []string]{Clone: slices.Clone[[]string]})
	v, err := rows.Update(t.Context(), "k", func(context.Context) ([]string, error) { return []string{"a"}, nil })
	if !errors.Is(err, cache.ErrUnpublished) || len(v) != 1 {
		t.Fatalf("%v, %v", v, err)
	}
	v[0] = "z"
	r, err := rows.GetResult(t.Context(), "k")
	if err != nil || r.Value[0] != "a" || r.Tier != cache.TierLocal {
		t.Errorf("%+v, %v", r, err)
	}
}
