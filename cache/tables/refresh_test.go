package tables_test

import (
	"crypto/rand"
	"log/slog"
	"maps"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/tables"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/invalidation"
)

// startOn returns an instance without a feed, once it has cached user 1. Its heartbeats are a minute apart.
func (w *world) startOn(rdb redis.UniversalClient, namespace string, budget time.Duration) instance {
	config := cache.Config{Namespace: namespace, ReadBudget: budget, WriteBudget: budget, Heartbeat: time.Minute, Logger: slog.New(slog.DiscardHandler)}
	client, err := cache.Open(rdb, config)
	must(w.t, err)
	w.t.Cleanup(func() { client.Close() })
	set, err := tables.New(client)
	must(w.t, err)
	w.t.Cleanup(func() { set.Close() })
	in := instance{Set: set, byID: tables.Wrap(set, "by id", w.byID, tables.Key("users", "id"))}
	must(w.t, set.Start(w.t.Context(), nil))
	redistest.Eventually(w.t, "the result is cached", func() bool { return in.name() == "ada" && client.Caches()[0].Stats().LocalHits > 0 })
	return in
}

func newRealWorld(t *testing.T) *world {
	return &world{t: t, users: map[int64]*user{1: {ID: 1, Name: "ada"}}}
}

// stopHearing keeps an instance from receiving further messages.
func stopHearing(t *testing.T, in, other instance) {
	blocked, reached := make(chan struct{}), make(chan struct{})
	t.Cleanup(func() { close(blocked) })
	in.Client().Bus().Subscribe("block", invalidation.Handler{Inline: true, All: func() {
		close(reached)
		<-blocked
	}})
	must(t, other.Client().Bus().PublishAll(t.Context(), "block"))
	<-reached
}

// A request can overtake the message, and on a cluster no later message proves that an earlier one has arrived.
func TestMiddleware_DoesNotDependOnTheMessage(t *testing.T) {
	redistest.Slow(t)
	for topology, connect := range map[string]func(t *testing.T) redis.UniversalClient{
		"one server": func(t *testing.T) redis.UniversalClient { return redistest.Shared(t).Client(t) },
		"cluster":    func(t *testing.T) redis.UniversalClient { return redistest.SharedCluster(t).Client(t) },
	} {
		for name, tt := range map[string]struct{ heard, lost bool }{
			"after no other write": {},
			"after a heard write":  {heard: true},
			"the tags are lost":    {lost: true},
		} {
			t.Run(topology+"/"+name, func(t *testing.T) {
				w, namespace := newRealWorld(t), "n"+rand.Text()
				writer, reader := w.startOn(connect(t), namespace, time.Minute), w.startOn(connect(t), namespace, time.Minute)
				if tt.heard {
					writer.Changed(t.Context(), "users", "id", 2)
					redistest.Eventually(t, "the message arrives", func() bool { return reader.Client().Stats().TagsReceived > 0 })
				}
				stopHearing(t, reader, writer)

				w.rename("eve")
				writer.Changed(t.Context(), "users", "id", 1)
				if tt.lost {
					if n, err := connect(t).Del(t.Context(), namespace+":s:tags").Result(); n != 1 {
						t.Fatalf("deleted %d keys: %v", n, err)
					}
				}
				if got := reader.name(); got != "eve" {
					t.Errorf("got %q", got)
				}
			})
		}
	}
}

func TestMiddleware_NeedsNoScriptWhileMessagesArrive(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		rdb, commands := w.redis.Client(), new(redistest.Counter)
		rdb.AddHook(commands)
		writer, reader := w.startOn(w.redis.Client(), "shop", time.Second), w.startOn(rdb, "shop", time.Second)

		for n := range 6 {
			if n%3 == 1 {
				writer.Changed(t.Context(), "users", "id", 2)
			}
			synctest.Wait()
			commands.Reset()
			reader.name()
			if got := commands.Snapshot(); got.Trips != 1 || !maps.Equal(got.Commands, map[string]int{"zrange": 1, "zadd": 1}) {
				t.Errorf("request %d sent %+v, want ZRANGE and ZADD in one round trip", n, got)
			}
		}
	})
}

// While Redis pauses writes, it still answers reads, but no invalidation can arrive.
func TestMiddleware_CallsTheOriginalsWhileRedisPausesWrites(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	server := redistest.Start(t)
	w := newRealWorld(t)
	reader := w.startOn(server.Client(t), "shop", 500*time.Millisecond)

	must(t, server.Admin().Do(t.Context(), "client", "pause", time.Minute.Milliseconds(), "write").Err())
	defer server.Admin().Do(t.Context(), "client", "unpause")
	w.rename("eve")
	if got := reader.name(); got != "eve" {
		t.Errorf("got %q", got)
	}
}
