package cache_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/invalidation"
)

// A client library can drop messages silently when its channel is full. The bus must either deliver a message
// or report a gap.
func TestBus_StalledSubscriberDetectsLostMessages(t *testing.T) {
	redistest.Slow(t)
	for name, before := range map[string]func(t *testing.T, server *redistest.Server, channel string){
		"a stall": func(*testing.T, *redistest.Server, string) {},
		"a stall until Redis drops the connection": func(t *testing.T, server *redistest.Server, channel string) {
			server.Config(t, "client-output-buffer-limit", "pubsub 1048576 0 0")
			junk := strings.Repeat("x", 64<<10)
			eventually(t, "Redis closes the connection", func() bool {
				mustDo(t, server.Admin().Publish(t.Context(), channel, junk).Err())
				clients, err := server.Admin().Do(t.Context(), "client", "list", "type", "pubsub").Text()
				return !strings.Contains(clients, "name=stalled ") && err == nil
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorldOn(t, redistest.Start(t))
			// B's heartbeat is too rare to detect the loss, but A soon announces its sequence number.
			a, b := w.instance(t, withHeartbeat(fastHeartbeat)), w.instance(t, withHeartbeat(slowHeartbeat), func(s *setup) { s.redis.ClientName = "stalled" })
			b.awaitLive(t)
			channels, err := w.server.Admin().PubSubChannels(t.Context(), "*:b:{*:0}").Result()
			if err != nil || len(channels) != 1 {
				t.Fatalf("channels %q, %v", channels, err)
			}
			var keys []string
			for n := range 50 {
				keys = append(keys, fmt.Sprint("k", n))
				w.put(keys[n], v1)
			}
			if _, err := b.GetMany(t.Context(), keys); err != nil {
				t.Fatal(err)
			}
			b.client.Idle(t)
			if n := b.Stats().LocalFills; n != 50 {
				t.Fatalf("B holds %d keys", n)
			}
			stall := newGate(t)
			b.client.Bus().Subscribe("stall", invalidation.Handler{Inline: true, Keys: func([]string) { _ = stall.pass(context.Background()) }})
			mustDo(t, a.client.Bus().Publish(t.Context(), "stall", "now"))
			stall.await(t, "the consumer stalls")
			before(t, w.server, channels[0])
			for _, key := range keys {
				w.put(key, v2)
			}
			mustDo(t, a.Invalidate(t.Context(), keys...))
			time.Sleep(500 * time.Millisecond) // longer than a lossy channel would block before dropping messages
			stall.open()
			for _, key := range keys {
				b.awaitValue(t, key, v2)
			}
		})
	}
}

// splitClient sends its subscriptions to another client's server.
type splitClient struct {
	redis.UniversalClient
	subscriber atomic.Pointer[redis.Client]
}

// Subscribe uses the subscriber client.
func (e *splitClient) Subscribe(ctx context.Context, channels ...string) *redis.PubSub {
	return e.subscriber.Load().Subscribe(ctx, channels...)
}

// A demoted primary accepts a message that no subscriber of the new primary receives. The message must fail
// together with its delete, which is then retried.
func TestBus_DeleteOnADemotedPrimaryIsRetried(t *testing.T) {
	redistest.Slow(t)
	replicate := func(t *testing.T, replica, master *redistest.Server) {
		t.Helper()
		host, port, err := net.SplitHostPort(master.Addr())
		mustDo(t, err)
		mustDo(t, replica.Admin().ReplicaOf(t.Context(), host, port).Err())
		eventually(t, "the replica follows", func() bool {
			info, err := replica.Admin().Info(t.Context(), "replication").Result()
			return strings.Contains(info, "master_link_status:up") && err == nil
		})
	}
	t.Run("the publisher stays on the old master", func(t *testing.T) {
		master, demoted := redistest.Start(t), redistest.Start(t)
		w := newWorldOn(t, master)
		a, b := w.instance(t, withHeartbeat(fastHeartbeat), at(demoted)), w.instance(t, withHeartbeat(fastHeartbeat))
		w.put("k", v1)
		a.mustGet(t, "k", v1)
		b.awaitLive(t)
		b.awaitLocal(t, "k", v1)
		replicate(t, demoted, master)
		w.put("k", v2)
		err := a.Invalidate(t.Context(), "k")
		if !errors.Is(err, cache.ErrUnconfirmed) || !strings.Contains(err.Error(), "READONLY") {
			t.Errorf("Invalidate on a demoted master returned %v", err)
		}
		a.mustGet(t, "k", v2)
	})
	t.Run("the subscriber stays on the old master", func(t *testing.T) {
		master, demoted := redistest.Start(t), redistest.Start(t)
		replicate(t, demoted, master)
		w := newWorldOn(t, master)
		a := w.instance(t, withHeartbeat(fastHeartbeat))
		rdb := &splitClient{UniversalClient: master.Client(t)}
		rdb.subscriber.Store(demoted.Client(t))
		client, err := cache.Open(rdb, cache.Config{
			Namespace: w.namespace, ReadBudget: patience, WriteBudget: patience, Heartbeat: fastHeartbeat, DegradedTTL: time.Hour,
		})
		mustDo(t, err)
		t.Cleanup(func() { mustDo(t, client.Close()) })
		users, err := cache.New(client, "users", w.load, cache.Policy{TTL: time.Hour, LocalTTL: time.Hour})
		mustDo(t, err)
		b := &instance{Cache: users, client: client}
		w.put("k", v1)
		b.awaitLive(t) // heartbeats are replicated
		b.awaitLocal(t, "k", v1)
		rdb.subscriber.Store(master.Client(t)) // affects only new subscriptions
		mustDo(t, demoted.Admin().ReplicaOf(t.Context(), "no", "one").Err())
		w.change(t, a, "k", v2)
		b.awaitValue(t, "k", v2)
		eventually(t, "a silence gap", func() bool { return b.client.Bus().Health().Gaps["silence"] > 0 })
		b.awaitLive(t)
	})
}

// at connects an instance to a different server than the world's.
func at(server *redistest.Server) func(*setup) {
	return func(s *setup) { s.redis.Addr = server.Addr() }
}

// If the message preceded the delete, a subscriber could read the old value from Redis again. One script
// therefore deletes and then publishes.
func TestBus_PublishFollowsTheDelete(t *testing.T) {
	onBothTransports(t, func(t *testing.T, valved func(*setup)) {
		w := newWorld(t)
		a, b := w.instance(t, withHeartbeat(fastHeartbeat), valved), w.instance(t, withHeartbeat(slowHeartbeat))
		w.put("k", v1)
		b.awaitLive(t)
		b.awaitLocal(t, "k", v1)
		request := a.valve.before(t, a.deleteOf(t, "k"))
		w.put("k", v2)
		invalidated := a.startInvalidate(t.Context(), "k")
		request.await(t, "the delete")
		for range 100 { // if B had been notified, it would now refill from the old entry
			b.mustGet(t, "k", v1)
			time.Sleep(100 * time.Microsecond)
		}
		if received := b.Stats().Received; received != 0 {
			t.Errorf("B received %d keys while the delete was in transit", received)
		}
		request.open()
		mustDo(t, receive(t, "Invalidate", invalidated).err)
		b.awaitValue(t, "k", v2)
		for range 100 {
			b.mustGet(t, "k", v2)
		}
	})
}

// Thousands of keys in one command would block Redis, so they are sent in parts of bounded size.
func TestBus_LargeInvalidationIsSplit_Long(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	const many, part = 5000, 500
	w := newWorldOn(t, redistest.Start(t))
	proxy := redistest.NewProxy(t, w.server.Addr())
	a, b := w.instance(t, withHeartbeat(slowHeartbeat), through(proxy)), w.instance(t, withHeartbeat(slowHeartbeat))
	b.awaitLive(t)
	keys := make([]string, many)
	puts := func(value string) {
		for _, key := range keys {
			w.put(key, value)
		}
	}
	serves := func(value string, keys ...string) {
		t.Helper()
		eventually(t, "B serves the new values", func() bool {
			m, err := b.GetMany(t.Context(), keys)
			return err == nil && !slices.ContainsFunc(keys, func(key string) bool { return m[key] != value })
		})
		b.client.Idle(t)
	}
	for n := range keys {
		keys[n] = fmt.Sprintf("key-%0196d", n)
	}
	puts(v1)
	serves(v1, keys...)
	if n := b.Stats().LocalFills; n != many {
		t.Fatalf("B holds %d keys, want %d", n, many)
	}
	watch := w.server.Client(t).PSubscribe(t.Context(), "*")
	defer watch.Close()
	_, err := watch.Receive(t.Context())
	mustDo(t, err)
	mustDo(t, a.Invalidate(t.Context(), "another")) // loads the script
	a.ProbeShards(t)
	puts(v2)

	// Another client reads concurrently.
	longest, stop, stopped := time.Duration(0), make(chan struct{}), make(chan struct{})
	go func() {
		defer close(stopped)
		for {
			began := time.Now()
			w.server.Admin().Get(context.Background(), "k")
			longest = max(longest, time.Since(began))
			select {
			case <-stop:
				return
			case <-time.After(time.Millisecond):
			}
		}
	}()
	trips := a.client.Stats().RoundTrips
	mustDo(t, a.Invalidate(t.Context(), keys...))
	close(stop)
	<-stopped
	if n := a.client.Stats().RoundTrips - trips; n != many/part {
		t.Errorf("%d keys took %d round trips, want %d", many, n, many/part)
	}
	if t.Logf("longest concurrent read: %v", longest); longest > 5*time.Second {
		t.Error("Redis served no other client")
	}
	for count := 0; count < many; {
		received, err := watch.ReceiveTimeout(t.Context(), patience)
		mustDo(t, err)
		if m := received.(*redis.Message); len(m.Payload) > 64<<10 {
			t.Fatalf("a message of %d bytes", len(m.Payload))
		} else {
			count += strings.Count(m.Payload, "key-0")
		}
	}
	if n := calls(t, w.server, "del"); n != 0 {
		t.Errorf("%d DEL commands, which block Redis while freeing memory", n)
	}
	eventually(t, "B has received all keys", func() bool { return b.Stats().Received == many+1 })
	serves(v2, keys...)

	t.Run("an error half-way", func(t *testing.T) {
		puts(v3)
		proxy.DropReply(1<<30, keys[many/2], false) // a single disconnect would be retried
		err := a.Invalidate(t.Context(), keys...)
		proxy.DropReply(0, "", false)
		var failed *cache.KeyErrors[string]
		if !errors.As(err, &failed) || !errors.Is(err, cache.ErrUnconfirmed) || len(failed.ByKey) >= many || failed.ByKey[keys[many/2]] == nil {
			t.Fatalf("%.200v; want the names of the keys that failed", err)
		}
		done := slices.DeleteFunc(slices.Clone(keys), func(key string) bool { return failed.ByKey[key] != nil })
		serves(v3, done...)
		mustDo(t, a.Invalidate(t.Context(), keys...))
		serves(v3, keys...)
	})
}
