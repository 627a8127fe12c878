package faults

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
	. "github.com/go-nearside/nearside/cache/internal/suite"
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
			Eventually(t, "Redis closes the connection", func() bool {
				MustDo(t, server.Admin().Publish(t.Context(), channel, junk).Err())
				clients, err := server.Admin().Do(t.Context(), "client", "list", "type", "pubsub").Text()
				return !strings.Contains(clients, "name=stalled ") && err == nil
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := NewWorldOn(t, redistest.Start(t))
			// B's heartbeat is too rare to detect the loss, but A soon announces its sequence number.
			a, b := w.Instance(t, WithHeartbeat(FastHeartbeat)), w.Instance(t, WithHeartbeat(SlowHeartbeat), func(s *Setup) { s.Redis.ClientName = "stalled" })
			b.AwaitLive(t)
			channels, err := w.Server.Admin().PubSubChannels(t.Context(), "*:b:{*:0}").Result()
			if err != nil || len(channels) != 1 {
				t.Fatalf("channels %q, %v", channels, err)
			}
			var keys []string
			for n := range 50 {
				keys = append(keys, fmt.Sprint("k", n))
				w.Put(keys[n], V1)
			}
			if _, err := b.GetMany(t.Context(), keys); err != nil {
				t.Fatal(err)
			}
			AwaitIdle(t, b.Client)
			if n := b.Stats().LocalFills; n != 50 {
				t.Fatalf("B holds %d keys", n)
			}
			stall := NewGate(t)
			b.Client.Bus().Subscribe("stall", invalidation.Handler{Inline: true, Keys: func([]string) { _ = stall.Pass(context.Background()) }})
			MustDo(t, a.Client.Bus().Publish(t.Context(), "stall", "now"))
			stall.Await(t, "the consumer stalls")
			before(t, w.Server, channels[0])
			for _, key := range keys {
				w.Put(key, V2)
			}
			MustDo(t, a.Invalidate(t.Context(), keys...))
			time.Sleep(500 * time.Millisecond) // longer than a lossy channel would block before dropping messages
			stall.Open()
			for _, key := range keys {
				b.AwaitValue(t, key, V2)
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
		MustDo(t, err)
		MustDo(t, replica.Admin().ReplicaOf(t.Context(), host, port).Err())
		Eventually(t, "the replica follows", func() bool {
			info, err := replica.Admin().Info(t.Context(), "replication").Result()
			return strings.Contains(info, "master_link_status:up") && err == nil
		})
	}
	t.Run("the publisher stays on the old master", func(t *testing.T) {
		master, demoted := redistest.Start(t), redistest.Start(t)
		w := NewWorldOn(t, master)
		a, b := w.Instance(t, WithHeartbeat(FastHeartbeat), at(demoted)), w.Instance(t, WithHeartbeat(FastHeartbeat))
		w.Put("k", V1)
		a.MustGet(t, "k", V1)
		b.AwaitLive(t)
		b.AwaitLocal(t, "k", V1)
		replicate(t, demoted, master)
		w.Put("k", V2)
		err := a.Invalidate(t.Context(), "k")
		if !errors.Is(err, cache.ErrUnconfirmed) || !strings.Contains(err.Error(), "READONLY") {
			t.Errorf("Invalidate on a demoted master returned %v", err)
		}
		a.MustGet(t, "k", V2)
	})
	t.Run("the subscriber stays on the old master", func(t *testing.T) {
		master, demoted := redistest.Start(t), redistest.Start(t)
		replicate(t, demoted, master)
		w := NewWorldOn(t, master)
		a := w.Instance(t, WithHeartbeat(FastHeartbeat))
		rdb := &splitClient{UniversalClient: master.Client(t)}
		rdb.subscriber.Store(demoted.Client(t))
		client, err := cache.Open(rdb, cache.Config{
			Namespace: w.Namespace, ReadBudget: Patience, WriteBudget: Patience, Heartbeat: FastHeartbeat, DegradedTTL: time.Hour,
		})
		MustDo(t, err)
		t.Cleanup(func() { MustDo(t, client.Close()) })
		users, err := cache.New(client, "users", w.Load, cache.Policy{TTL: time.Hour, LocalTTL: time.Hour})
		MustDo(t, err)
		b := &Instance{Cache: users, Client: client}
		w.Put("k", V1)
		b.AwaitLive(t) // heartbeats are replicated
		b.AwaitLocal(t, "k", V1)
		rdb.subscriber.Store(master.Client(t)) // affects only new subscriptions
		MustDo(t, demoted.Admin().ReplicaOf(t.Context(), "no", "one").Err())
		w.Change(t, a, "k", V2)
		b.AwaitValue(t, "k", V2)
		Eventually(t, "a silence gap", func() bool { return b.Client.Bus().Health().Gaps["silence"] > 0 })
		b.AwaitLive(t)
	})
}

// at connects an instance to a different server than the world's.
func at(server *redistest.Server) func(*Setup) {
	return func(s *Setup) { s.Redis.Addr = server.Addr() }
}

// If the message preceded the delete, a subscriber could read the old value from Redis again. One script
// therefore deletes and then publishes.
func TestBus_PublishFollowsTheDelete(t *testing.T) {
	OnBothTransports(t, func(t *testing.T, valved func(*Setup)) {
		w := NewWorld(t)
		a, b := w.Instance(t, WithHeartbeat(FastHeartbeat), valved), w.Instance(t, WithHeartbeat(SlowHeartbeat))
		w.Put("k", V1)
		b.AwaitLive(t)
		b.AwaitLocal(t, "k", V1)
		request := a.Valve.Before(t, a.DeleteOf(t, "k"))
		w.Put("k", V2)
		invalidated := a.StartInvalidate(t.Context(), "k")
		request.Await(t, "the delete")
		for range 100 { // if B had been notified, it would now refill from the old entry
			b.MustGet(t, "k", V1)
			time.Sleep(100 * time.Microsecond)
		}
		if received := b.Stats().Received; received != 0 {
			t.Errorf("B received %d keys while the delete was in transit", received)
		}
		request.Open()
		MustDo(t, Receive(t, "Invalidate", invalidated).Err)
		b.AwaitValue(t, "k", V2)
		for range 100 {
			b.MustGet(t, "k", V2)
		}
	})
}

// Thousands of keys in one command would block Redis, so they are sent in parts of bounded size.
func TestBus_LargeInvalidationIsSplit_Long(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	const many, part = 5000, 500
	w := NewWorldOn(t, redistest.Start(t))
	proxy := redistest.NewProxy(t, w.Server.Addr())
	a := w.Instance(t, WithHeartbeat(SlowHeartbeat), Through(proxy))
	b := w.Instance(t, WithHeartbeat(SlowHeartbeat), func(s *Setup) {
		s.Policy.LeaseTTL = 10 * time.Minute // under the race detector, renewing this many leases can outlast the default
	})
	b.AwaitLive(t)
	keys := make([]string, many)
	puts := func(value string) {
		for _, key := range keys {
			w.Put(key, value)
		}
	}
	serves := func(value string, keys ...string) {
		t.Helper()
		Eventually(t, "B serves the new values", func() bool {
			m, err := b.GetMany(t.Context(), keys)
			return err == nil && !slices.ContainsFunc(keys, func(key string) bool { return m[key] != value })
		})
		AwaitIdle(t, b.Client)
	}
	for n := range keys {
		keys[n] = fmt.Sprintf("key-%0196d", n)
	}
	puts(V1)
	serves(V1, keys...)
	if n := b.Stats().LocalFills; n != many {
		t.Fatalf("B holds %d keys, want %d", n, many)
	}
	watch := w.Server.Client(t).PSubscribe(t.Context(), "*")
	defer watch.Close()
	_, err := watch.Receive(t.Context())
	MustDo(t, err)
	MustDo(t, a.Invalidate(t.Context(), "another")) // loads the script
	ProbeShards(t, a.Cache)
	puts(V2)

	// Another client reads concurrently.
	longest, stop, stopped := time.Duration(0), make(chan struct{}), make(chan struct{})
	go func() {
		defer close(stopped)
		for {
			began := time.Now()
			w.Server.Admin().Get(context.Background(), "k")
			longest = max(longest, time.Since(began))
			select {
			case <-stop:
				return
			case <-time.After(time.Millisecond):
			}
		}
	}()
	trips := a.Client.Stats().RoundTrips
	MustDo(t, a.Invalidate(t.Context(), keys...))
	close(stop)
	<-stopped
	if n := a.Client.Stats().RoundTrips - trips; n != many/part {
		t.Errorf("%d keys took %d round trips, want %d", many, n, many/part)
	}
	if t.Logf("longest concurrent read: %v", longest); longest > 5*time.Second {
		t.Error("Redis served no other client")
	}
	for count := 0; count < many; {
		received, err := watch.ReceiveTimeout(t.Context(), Patience)
		MustDo(t, err)
		if m := received.(*redis.Message); len(m.Payload) > 64<<10 {
			t.Fatalf("a message of %d bytes", len(m.Payload))
		} else {
			count += strings.Count(m.Payload, "key-0")
		}
	}
	if n := Calls(t, w.Server, "del"); n != 0 {
		t.Errorf("%d DEL commands, which block Redis while freeing memory", n)
	}
	Eventually(t, "B has received all keys", func() bool { return b.Stats().Received == many+1 })
	serves(V2, keys...)

	t.Run("an error half-way", func(t *testing.T) {
		puts(V3)
		proxy.DropReply(1<<30, keys[many/2], false) // a single disconnect would be retried
		err := a.Invalidate(t.Context(), keys...)
		proxy.DropReply(0, "", false)
		var failed *cache.KeyErrors[string]
		if !errors.As(err, &failed) || !errors.Is(err, cache.ErrUnconfirmed) || len(failed.ByKey) >= many || failed.ByKey[keys[many/2]] == nil {
			t.Fatalf("%.200v; want the names of the keys that failed", err)
		}
		done := slices.DeleteFunc(slices.Clone(keys), func(key string) bool { return failed.ByKey[key] != nil })
		serves(V3, done...)
		MustDo(t, a.Invalidate(t.Context(), keys...))
		serves(V3, keys...)
	})
}
