package debezium

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/feedtest"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/invalidation/kafkafeed"
)

const rows = 20 // enough for each partition to have some

// shop is a pipeline of a table whose rows all hold the same version.
type shop struct {
	*pipeline
	redis     *redistest.Server
	namespace string
	version   atomic.Int64
}

func newShop(t *testing.T, k *kafka, w *worker) *shop {
	s := &shop{pipeline: onPostgres(t, k, w), redis: redistest.Shared(t)}
	s.namespace = s.redis.Prefix(t)
	s.sql(t, fmt.Sprintf("CREATE TABLE products (id BIGINT PRIMARY KEY, version INT); INSERT INTO products SELECT generate_series(1, %d), 0", rows))
	k.createTopics(t, 2, s.topic("products"))
	s.start(t, nil)
	s.sql(t, "CREATE TABLE audit (n INT); INSERT INTO audit VALUES (1); UPDATE audit SET n = 2") // fails if all tables are published
	return s
}

func (s *shop) change(t *testing.T) {
	s.sql(t, fmt.Sprint("UPDATE products SET version = ", s.version.Add(1)))
}

// instance is a process of the service.
type instance struct {
	shop     *shop
	client   *cache.Client
	products *cache.Cache[int64, int64]
	feed     *kafkafeed.Feed
	stop     func()
}

func (s *shop) withRedis(t *testing.T) *instance {
	client, err := cache.Open(s.redis.Client(t), cache.Config{Namespace: s.namespace, ReadBudget: time.Minute, WriteBudget: time.Minute, Logger: slog.New(slog.DiscardHandler)})
	must(t, err)
	return s.newInstance(t, client)
}

func (s *shop) withoutRedis(t *testing.T) *instance {
	client, err := cache.OpenLocal(cache.Config{Namespace: s.namespace, Logger: slog.New(slog.DiscardHandler)})
	must(t, err)
	return s.newInstance(t, client)
}

func (s *shop) newInstance(t *testing.T, client *cache.Client) *instance {
	t.Cleanup(func() { client.Close() })
	load := func(context.Context, int64) (int64, error) { return s.version.Load(), nil }
	products, err := cache.New(client, "products", cache.Single(load), cache.Policy{TTL: time.Hour, LocalTTL: time.Hour})
	must(t, err)
	in := &instance{shop: s, client: client, products: products}
	in.run(t)
	return in
}

// run starts a new feed, and waits until it has caught up.
func (in *instance) run(t *testing.T) {
	s := in.shop
	f, err := kafkafeed.New(kafkafeed.Config{Brokers: []string{s.kafka.addr}, Topics: []string{s.topic("products")}, Group: s.name, Logger: slog.New(slog.DiscardHandler)})
	must(t, err)
	kafkafeed.Keys(f, "products", in.products, func(r kafkafeed.Row) (int64, error) { return r.Int64("id") })
	in.feed = f
	in.stop = feedtest.Run(t, f)
	eventually(t, "the feed catches up", func() bool { return f.Stats().CaughtUp })
}

// awaitCurrent waits until all rows are current and, if cached is set, come from the cache.
func (in *instance) awaitCurrent(t *testing.T, cached bool) {
	t.Helper()
	eventually(t, "all rows are current", func() bool {
		current := true
		for id := range int64(rows) {
			r, err := in.products.GetResult(t.Context(), id+1)
			current = current && err == nil && r.Value == in.shop.version.Load() && cached == (r.Tier != cache.TierLoader)
		}
		return current
	})
}

// settle waits until the feed has nothing left to invalidate, and the rows are cached.
func (in *instance) settle(t *testing.T) {
	t.Helper()
	in.shop.awaitFeed(t, in.shop.topic("products"))
	in.awaitCurrent(t, true)
}

func (in *instance) expectWhole(t *testing.T, want uint64) {
	t.Helper()
	if got := in.feed.Stats().Whole; got != want {
		t.Errorf("the cache was invalidated %d times, want %d", got, want)
	}
}

// awaitMembers waits until the group has n members, each with a partition.
func (s *shop) awaitMembers(t *testing.T, n int) {
	t.Helper()
	name := s.group(t)
	eventually(t, fmt.Sprint(n, " members have partitions"), func() bool {
		groups, _ := s.kafka.admin.DescribeGroups(t.Context(), name)
		group := groups[name]
		return group.State == "Stable" && len(group.Members) == n && !slices.ContainsFunc(group.Members, func(m kadm.DescribedGroupMember) bool {
			assigned, ok := m.Assigned.AsConsumer()
			return !ok || len(assigned.Topics) == 0
		})
	})
}

func TestFeed_RecoversWithoutLoss(t *testing.T) {
	k := startKafka(t)
	w := startWorker(t, k)
	for _, scenario := range []struct {
		name string
		run  func(*testing.T, *shop)
	}{
		{"rebalance", rebalance},
		{"clients without Redis", clientsWithoutRedis},
		{"retention", retention},
		{"lost slot", lostSlot},
		{"worker crash", workerCrash},
		{"broker crash", brokerCrash},
	} {
		t.Run(scenario.name, func(t *testing.T) { scenario.run(t, newShop(t, k, w)) })
	}
}

func rebalance(t *testing.T, s *shop) {
	first := s.withRedis(t)
	first.settle(t)
	whole := first.feed.Stats().Whole

	s.change(t) // while the partitions move
	second := s.withRedis(t)
	s.awaitMembers(t, 2)
	second.settle(t)

	firstRows, secondRows := first.feed.Stats().Rows, second.feed.Stats().Rows
	s.change(t)
	second.settle(t)
	first.awaitCurrent(t, true)
	if first.feed.Stats().Rows == firstRows || second.feed.Stats().Rows == secondRows {
		t.Errorf("an instance has read nothing: %+v, %+v", first.feed.Stats(), second.feed.Stats())
	}
	first.expectWhole(t, whole)

	s.change(t)
	first.stop()
	second.settle(t)
	second.expectWhole(t, 0)
}

func clientsWithoutRedis(t *testing.T, s *shop) {
	first := s.withoutRedis(t)
	first.settle(t)
	second := s.withoutRedis(t)
	s.awaitMembers(t, 2)
	s.change(t)
	for _, in := range []*instance{first, second} {
		in.awaitCurrent(t, false)
		eventually(t, "Check reports the other reader", func() bool {
			return strings.Contains(fmt.Sprint(in.client.Check(t.Context())), "another process reads the feed")
		})
	}
	first.stop()
	second.settle(t)
	s.change(t)
	second.settle(t)
}

func retention(t *testing.T, s *shop) {
	in := s.withRedis(t)
	in.settle(t)
	in.stop()
	s.change(t)
	s.awaitConnector(t)

	topic := s.topic("products")
	altered, err := s.kafka.admin.AlterTopicConfigs(t.Context(), []kadm.AlterConfig{{Name: "retention.ms", Value: new("1")}}, topic)
	must(t, err)
	must(t, altered[0].Err)
	eventually(t, "the broker deletes all records", func() bool {
		starts, err := s.kafka.admin.ListStartOffsets(t.Context(), topic)
		var deleted int64
		starts.Each(func(start kadm.ListedOffset) { deleted += start.Offset })
		return err == nil && deleted == s.kafka.length(t, topic)
	})

	in.run(t)
	in.awaitCurrent(t, true)
	if stats := in.feed.Stats(); stats.Whole == 0 || stats.Rows > 0 {
		t.Errorf("stats = %+v, want the whole cache invalidated, and no row", stats)
	}
}

// lostSlot follows the manual, which says to take a snapshot after the connector has lost its position.
func lostSlot(t *testing.T, s *shop) {
	in := s.withRedis(t)
	in.settle(t)
	whole := in.feed.Stats().Whole
	s.worker.remove(t, s.name)
	s.sql(t, `DO $$ BEGIN WHILE (SELECT active FROM pg_replication_slots) LOOP PERFORM pg_sleep(0.02); END LOOP; END $$; SELECT pg_drop_replication_slot('debezium')`)
	s.change(t)
	s.sql(t, "DELETE FROM products WHERE id > 1") // no event ever names these rows
	s.config["snapshot.mode"] = "when_needed"
	s.worker.put(t, s.name, s.config)
	in.settle(t)
	in.expectWhole(t, whole+1)
}

func workerCrash(t *testing.T, s *shop) {
	in := s.withRedis(t)
	in.settle(t)
	s.worker.kill()
	s.change(t)
	s.worker.start(t)
	s.worker.put(t, s.name, s.config) // a standalone worker stores only the offsets
	in.settle(t)
}

func brokerCrash(t *testing.T, s *shop) {
	in := s.withRedis(t)
	in.settle(t)
	whole := in.feed.Stats().Whole
	s.kafka.kill()
	s.change(t)
	eventually(t, "the feed reports the outage", func() bool { return in.feed.Stats().Problem != nil })
	s.kafka.start(t)
	in.settle(t)
	eventually(t, "the feed is healthy", func() bool { return in.feed.Stats().Problem == nil && in.feed.Stats().Lag == 0 })
	in.expectWhole(t, whole)
}
