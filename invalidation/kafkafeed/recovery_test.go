package kafkafeed_test

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/feedtest"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/invalidation/kafkafeed"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// runWith runs a feed of the given cache with additional topics and options.
func (w *world) runWith(t *testing.T, products *cache.Cache[int64, int64], config kafkafeed.Config) *kafkafeed.Feed {
	config.Brokers, config.Topics, config.Group, config.Logger = w.kafka.ListenAddrs(), append(config.Topics, topic), "shop", slog.New(slog.DiscardHandler)
	f, err := kafkafeed.New(config)
	must(t, err)
	kafkafeed.Keys(f, "products", products, func(r kafkafeed.Row) (int64, error) { return r.Int64("id") })
	feedtest.Run(t, f)
	return f
}

// awaitChange changes a product through one partition and waits for its invalidation.
func (w *world) awaitChange(t *testing.T, topic string, partition int32) {
	t.Helper()
	producer, err := kgo.NewClient(kgo.SeedBrokers(w.kafka.ListenAddrs()...), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	must(t, err)
	defer producer.Close()
	w.get(t, 1)
	want, start := w.number.Add(1), time.Now()
	must(t, producer.ProduceSync(t.Context(), &kgo.Record{Topic: topic, Partition: partition, Value: []byte(event("u"))}).FirstErr())
	feedtest.Eventually(t, "the invalidation", func() bool { return w.get(t, 1) == want })
	if t.Logf("partition %d: %v", partition, time.Since(start)); time.Since(start) > 15*time.Second {
		t.Error("the partition was not read within 15 s")
	}
}

func (w *world) group(t *testing.T) kadm.DescribedGroup {
	groups, err := kadm.NewClient(w.producer).DescribeGroups(t.Context())
	must(t, err)
	return groups.Sorted()[0]
}

func TestOffset_BeyondTheEndIsAGap(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	f, stop := w.run(t)
	w.settled(t, f)
	stop()
	var offsets kadm.Offsets
	offsets.AddOffset(topic, 0, 50, -1)
	must(t, kadm.NewClient(w.producer).CommitAllOffsets(t.Context(), w.group(t).Group, offsets))
	f, _ = w.run(t)
	feedtest.Eventually(t, "the feed catches up", func() bool { return f.Stats().CaughtUp })
	if n := f.Stats().Whole; n != 1 {
		t.Errorf("%d whole-cache invalidations, want 1", n)
	}
	w.awaitChange(t, topic, 0)
}

func TestLag_IncludesSourceTimestamp(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	f, _ := w.run(t)
	late := strings.Replace(event("u"), `"source":{`, fmt.Sprintf(`"source":{"ts_ms":%d,`, time.Now().Add(-time.Hour).UnixMilli()), 1)
	feedtest.Eventually(t, "an hour of lag", func() bool { w.produce(t, "", late); return f.Stats().Lag >= time.Hour })
}

func TestTopicsAndPartitions_AddedLater_Long(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.settled(t, w.runWith(t, w.products, kafkafeed.Config{Topics: []string{"later"}}))
	reported := func() bool {
		return strings.Contains(fmt.Sprint(w.products.Client().Check(t.Context())), "no topic later")
	}
	feedtest.Eventually(t, "the missing topic is reported", reported)
	admin := kadm.NewClient(w.producer)
	_, err := admin.CreateTopic(t.Context(), 1, 1, nil, "later")
	must(t, err)
	w.awaitChange(t, "later", 0)
	feedtest.Eventually(t, "the finding clears", func() bool { return !reported() })
	_, err = admin.CreatePartitions(t.Context(), 1, topic)
	must(t, err)
	w.awaitChange(t, topic, 2)
}

func TestPartitions_TakenOverFromFailedInstance_Long(t *testing.T) {
	t.Parallel()
	for _, fault := range []string{"cut off from Redis", "killed"} {
		t.Run(fault, func(t *testing.T) {
			t.Parallel()
			w, server := newWorld(t), redistest.Shared(t)
			healthy, _ := w.run(t)
			w.settled(t, healthy)

			toRedis, toKafka := redistest.NewProxy(t, server.Addr()), redistest.NewProxy(t, w.kafka.ListenAddrs()[0])
			client, err := cache.Open(server.Client(t, func(o *redis.Options) { o.Addr = toRedis.Addr() }), w.products.Client().Config())
			must(t, err)
			t.Cleanup(func() { client.Close() })
			products, err := cache.New(client, "products", cache.Single(w.products.Get), w.products.Policy())
			must(t, err)
			w.runWith(t, products, kafkafeed.Config{Options: []kgo.Opt{kgo.Dialer(func(context.Context, string, string) (net.Conn, error) {
				return net.Dial("tcp", toKafka.Addr())
			})}})
			feedtest.Eventually(t, "each instance has a partition", func() bool {
				group := w.group(t)
				return group.State == "Stable" && len(group.Members) == 2 && !slices.ContainsFunc(group.Members, func(m kadm.DescribedGroupMember) bool {
					assigned, ok := m.Assigned.AsConsumer()
					return !ok || len(assigned.Topics) == 0
				})
			})

			link := toRedis
			if fault == "killed" { // to the broker, it disappears without leaving the group
				link = toKafka
			}
			link.Refuse(true)
			defer link.Refuse(false)
			link.Cut()
			w.awaitChange(t, topic, 0)
			w.awaitChange(t, topic, 1)
		})
	}
}

// After a failed commit, the next session starts without an error, and its fetches return nothing.
func TestLag_GrowsAcrossSessions_Long(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	f, _ := w.run(t)
	w.settled(t, f)
	var broken atomic.Bool
	broken.Store(true)
	w.kafka.ControlKey(int16(kmsg.OffsetCommit), func(request kmsg.Request) (kmsg.Response, error, bool) {
		w.kafka.KeepControl()
		response := request.ResponseKind().(*kmsg.OffsetCommitResponse)
		for _, topic := range request.(*kmsg.OffsetCommitRequest).Topics {
			refused := kmsg.OffsetCommitResponseTopic{Topic: topic.Topic, TopicID: topic.TopicID}
			for _, p := range topic.Partitions {
				refused.Partitions = append(refused.Partitions, kmsg.OffsetCommitResponseTopicPartition{Partition: p.Partition, ErrorCode: kerr.UnknownServerError.Code})
			}
			response.Topics = append(response.Topics, refused)
		}
		return response, nil, broken.Load()
	})
	w.produce(t, "", event("u"))
	feedtest.Eventually(t, "the feed fails", func() bool { return f.Stats().Problem != nil })
	w.kafka.ControlKey(int16(kmsg.Fetch), func(request kmsg.Request) (kmsg.Response, error, bool) {
		w.kafka.KeepControl()
		w.kafka.SleepControl(func() { time.Sleep(100 * time.Millisecond) })
		return request.ResponseKind(), nil, broken.Load()
	})
	feedtest.Eventually(t, "the lag is reported without an error", func() bool {
		return f.Stats().Problem == nil && strings.Contains(fmt.Sprint(w.products.Client().Check(t.Context())), "behind, and last failed with")
	})
	broken.Store(false)
	feedtest.Eventually(t, "the lag ends", func() bool { return f.Stats().Lag == 0 })
}

// The marker that ends a transaction has an offset, but is not a change.
func TestCaughtUp_AfterATransactionMarker(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	_, stop := w.run(t)
	w.awaitCommitted(t)
	stop()
	producer, err := kgo.NewClient(kgo.SeedBrokers(w.kafka.ListenAddrs()...), kgo.TransactionalID("debezium"))
	must(t, err)
	defer producer.Close()
	must(t, producer.BeginTransaction())
	must(t, producer.ProduceSync(t.Context(), &kgo.Record{Topic: topic, Key: []byte(`{"id":1}`), Value: []byte(event("u"))}).FirstErr())
	must(t, producer.EndTransaction(t.Context(), kgo.TryCommit))
	f, _ := w.run(t)
	feedtest.Eventually(t, "the feed catches up", func() bool { return f.Stats().CaughtUp })
	if found := fmt.Sprint(w.products.Client().Check(t.Context())); strings.Contains(found, "decoded") {
		t.Errorf("Check = %s", found)
	}
}

func TestTableOf_ReadsTheTopicsOfPartitions_Long(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	create := func(topic string) {
		_, err := kadm.NewClient(w.producer).CreateTopic(t.Context(), 1, 1, nil, topic)
		must(t, err)
	}
	create(topic + "_2026_12")
	f := w.runWith(t, w.products, kafkafeed.Config{TableOf: func(name string) string {
		table, _, _ := strings.Cut(name, "_20")
		return table
	}})
	feedtest.Eventually(t, "the feed catches up", func() bool { return f.Stats().CaughtUp })
	w.awaitChange(t, topic+"_2026_12", 0)
	create(topic + "_2027_01")
	w.awaitChange(t, topic+"_2027_01", 0)
	_, err := kadm.NewClient(w.producer).DeleteTopic(t.Context(), topic+"_2026_12")
	must(t, err)
	create(topic + "_default")
	feedtest.Eventually(t, "the unmapped partition is reported", func() bool {
		return strings.Contains(fmt.Sprint(w.products.Client().Check(t.Context())), "products_default looks like that of a partition")
	})
	if found := fmt.Sprint(w.products.Client().Check(t.Context())); strings.Contains(found, "no topic") {
		t.Errorf("the topic of a dropped partition is reported: %s", found)
	}
}
