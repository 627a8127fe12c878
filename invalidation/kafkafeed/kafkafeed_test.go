package kafkafeed_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/feedtest"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/invalidation/feed"
	"github.com/go-nearside/nearside/invalidation/kafkafeed"
)

const topic = "shop.public.products"

// world is an in-process Kafka, and a cache of a table whose rows all hold the same number.
type world struct {
	kafka    *kfake.Cluster
	producer *kgo.Client
	products *cache.Cache[int64, int64]
	number   atomic.Int64
}

func newWorld(t *testing.T, options ...kfake.Opt) *world {
	t.Helper()
	w := new(world)
	var err error
	if w.kafka, err = kfake.NewCluster(append([]kfake.Opt{kfake.NumBrokers(1), kfake.SeedTopics(2, topic)}, options...)...); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(w.kafka.Close)
	if w.producer, err = kgo.NewClient(kgo.SeedBrokers(w.kafka.ListenAddrs()...), kgo.DefaultProduceTopic(topic)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(w.producer.Close)
	server := redistest.Shared(t)
	client, err := cache.Open(server.Client(t), cache.Config{Namespace: server.Prefix(t), ReadBudget: time.Second, WriteBudget: time.Second, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	load := cache.Single(func(context.Context, int64) (int64, error) { return w.number.Load(), nil })
	if w.products, err = cache.New(client, "products", load, cache.Policy{TTL: time.Hour}); err != nil {
		t.Fatal(err)
	}
	return w
}

// run starts a feed. stop cancels it and waits for it to return.
func (w *world) run(t *testing.T) (f *kafkafeed.Feed, stop func()) {
	t.Helper()
	f, err := kafkafeed.New(kafkafeed.Config{Brokers: w.kafka.ListenAddrs(), Topics: []string{topic}, Group: "shop", Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	kafkafeed.Keys(f, "products", w.products, func(r kafkafeed.Row) (int64, error) { return r.Int64("id") })
	return f, feedtest.Run(t, f)
}

func (w *world) produce(t *testing.T, key, value string) {
	t.Helper()
	r := &kgo.Record{Key: []byte(key), Value: []byte(value)}
	if value == "" {
		r.Value = nil
	}
	if err := w.producer.ProduceSync(t.Context(), r).FirstErr(); err != nil {
		t.Fatal(err)
	}
}

// event returns a change event for the row with ID 1.
func event(op string) string {
	before, after := "null", `{"id":1,"name":"x"}`
	switch op {
	case "u":
		before = after
	case "d":
		before, after = after, before
	case "t":
		after = "null"
	}
	return fmt.Sprintf(`{"before":%s,"after":%s,"source":{"version":"3.0","db":"shop","schema":"public","table":"products","snapshot":"false"},"op":%q,"ts_ms":1}`, before, after, op)
}

func (w *world) get(t *testing.T, id int64) int64 {
	t.Helper()
	n, err := w.products.Get(t.Context(), id)
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// settled waits until a new feed has read a record.
func (w *world) settled(t *testing.T, f *kafkafeed.Feed) {
	t.Helper()
	feedtest.Eventually(t, "the group has begun", func() bool { return f.Stats().Whole > 0 })
	w.produce(t, `{"id":9}`, strings.ReplaceAll(event("c"), `"id":1`, `"id":9`))
	feedtest.Eventually(t, "a record arrives", func() bool { return f.Stats().Rows > 0 })
}

// awaitNextBatch waits until the feed begins to invalidate a further record, and so has finished the earlier batches.
func (w *world) awaitNextBatch(t *testing.T) {
	t.Helper()
	before := w.products.Stats().Invalidated
	w.produce(t, `{"id":9}`, "") // unlike a change, a tombstone does not end a snapshot
	feedtest.Eventually(t, "a later record arrives", func() bool { return w.products.Stats().Invalidated > before })
}

func TestFeed_AppliesDebeziumEvents(t *testing.T) {
	w := newWorld(t)
	f, _ := w.run(t)
	w.settled(t, f)
	other := strings.ReplaceAll(event("u"), `"table":"products"`, `"table":"orders"`)
	snapshot := func(kind string) string {
		return strings.ReplaceAll(strings.ReplaceAll(event("r"), `"snapshot":"false"`, `"snapshot":`+kind), `"id":1`, `"id":5`)
	}
	for n, step := range []struct {
		name, key, value string
		whole            uint64 // the expected full invalidations
		nothing          bool
	}{
		{name: "an insert", value: event("c")},
		{name: "an update", value: event("u")},
		{name: "a delete", value: event("d")},
		{name: "with its schema", value: `{"schema":{"type":"struct"},"payload":` + event("u") + `}`},
		{name: "a tombstone", key: `{"id":1}`},
		{name: "a tombstone with its schema", key: `{"schema":{"type":"struct"},"payload":{"id":1}}`},
		{name: "a tombstone without a key", key: `null`, whole: 1},
		{name: "a truncate", value: event("t"), whole: 1},
		{name: "another table", value: other, nothing: true},
		{name: "a snapshot", value: snapshot(`"first"`), whole: 1},
		{name: "more of it", value: snapshot(`true`), nothing: true},
		{name: "a change after it", value: event("u")},
		{name: "another snapshot", value: snapshot(`true`), whole: 1},
		{name: "a change after that", value: event("u")},
		{name: "an incremental snapshot", value: snapshot(`"incremental"`), nothing: true},
		{name: "an unwrapped row", value: `{"id":1,"name":"x"}`, whole: 1},
		{name: "no JSON", value: `x`, whole: 1},
	} {
		t.Run(step.name, func(t *testing.T) {
			w.awaitNextBatch(t) // the previous step saw its new row before that invalidation had ended
			feedtest.Eventually(t, "the row is cached", func() bool {
				r, _ := w.products.GetResult(t.Context(), 1)
				return r.Tier == cache.TierLocal
			})
			whole := f.Stats().Whole
			before := w.get(t, 1)
			w.number.Store(int64(n + 1))
			w.produce(t, step.key, step.value)
			if step.nothing {
				w.awaitNextBatch(t)
				w.awaitNextBatch(t) // the first may have contained the record
				if got := w.get(t, 1); got != before {
					t.Errorf("got %d: it was invalidated", got)
				}
			} else {
				feedtest.Eventually(t, "the new row is there", func() bool { return w.get(t, 1) == int64(n+1) })
			}
			if got := f.Stats().Whole - whole; got != step.whole {
				t.Errorf("%d full invalidations, want %d", got, step.whole)
			}
		})
	}
}

// TestOffset_ResumesFromLastCommit checks that a new feed continues where the previous one stopped, unless
// those records are gone.
func TestOffset_ResumesFromLastCommit(t *testing.T) {
	redistest.Slow(t)
	w := newWorld(t)
	f, stop := w.run(t)
	w.settled(t, f)
	stop()
	for n, deleted := range []bool{false, true, false} {
		w.get(t, 1)
		w.number.Store(int64(n + 1))
		for range 10 {
			w.produce(t, `{"id":1}`, event("u"))
		}
		if deleted {
			admin := kadm.NewClient(w.producer)
			ends, err := admin.ListEndOffsets(t.Context(), topic)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := admin.DeleteRecords(t.Context(), ends.Offsets()); err != nil {
				t.Fatal(err)
			}
		}
		f, stop = w.run(t)
		feedtest.Eventually(t, "the new row is there", func() bool { return w.get(t, 1) == int64(n+1) })
		// The row is visible before Redis confirms the invalidation. A feed that stopped then would commit nothing.
		feedtest.Eventually(t, "the feed has caught up", func() bool { return f.Stats().CaughtUp })
		if whole := f.Stats().Whole; whole > 1 || whole == 1 != deleted {
			t.Errorf("records deleted: %v; %d full invalidations", deleted, whole)
		}
		stop()
	}
}

func TestFeed_ReportsKafkaOutage(t *testing.T) {
	redistest.Slow(t)
	w := newWorld(t)
	f, _ := w.run(t)
	w.settled(t, f)
	w.kafka.Close()
	feedtest.Eventually(t, "the feed reports the problem", func() bool { return f.Stats().Problem != nil })
}

// TestCaughtUp_CoversEarlierChanges checks that all changes made before the feed started are invalidated once
// it has caught up, even while changes keep arriving.
func TestCaughtUp_CoversEarlierChanges(t *testing.T) {
	w := newWorld(t)
	f, stop := w.run(t)
	w.settled(t, f)
	stop()
	w.get(t, 1)
	w.number.Store(1)
	w.produce(t, "", event("u"))
	f, _ = w.run(t)
	feedtest.Eventually(t, "it has caught up", func() bool {
		w.produce(t, "", strings.ReplaceAll(event("u"), `"id":1`, `"id":2`))
		return f.Stats().CaughtUp
	})
	if w.get(t, 1) != 1 {
		t.Error("the feed has caught up, and an old row is left")
	}
}

func TestNew_RejectsInvalidInput(t *testing.T) {
	var wrong *cache.ConfigError
	_, err := kafkafeed.New(kafkafeed.Config{PrimaryKeys: map[string][]string{"public.users": {"id"}}})
	for _, field := range []string{"Brokers", "Topics", "Group", "PrimaryKeys"} {
		if !errors.As(err, &wrong) || !strings.Contains(err.Error(), "Config."+field) {
			t.Errorf("%s: err = %v", field, err)
		}
	}
	_, err = kafkafeed.New(kafkafeed.Config{Brokers: []string{"kafka://app:secret@127.0.0.1:1"}, Topics: []string{"products"}, Group: "shop"})
	if !errors.As(err, &wrong) || strings.Contains(err.Error(), "secret") {
		t.Errorf("a broker with a password: err = %v", err)
	}
	if _, err := kafkafeed.New(kafkafeed.Config{Brokers: []string{"deploy@bastion:9092"}, Topics: []string{"products"}, Group: "shop"}); err != nil {
		t.Errorf("a broker for a custom dialer: err = %v", err)
	}
	w := newWorld(t)
	f, err := kafkafeed.New(kafkafeed.Config{Brokers: w.kafka.ListenAddrs(), Topics: []string{"nothing"}, Group: "shop"})
	if err != nil {
		t.Fatal(err)
	}
	kafkafeed.Tags(f, "products", w.products.Client(), func(kafkafeed.Row) ([]string, error) { return nil, nil })
	if err := f.Run(t.Context()); !errors.Is(err, feed.ErrSetup) || !strings.Contains(err.Error(), "there is no topic nothing") {
		t.Errorf("err = %v", err)
	}
	f, err = kafkafeed.New(kafkafeed.Config{Brokers: w.kafka.ListenAddrs(), Topics: []string{topic}, Group: "shop", PrimaryKeys: map[string][]string{"product": {"id"}}})
	must(t, err)
	kafkafeed.Tags(f, "products", w.products.Client(), func(kafkafeed.Row) ([]string, error) { return nil, nil })
	if err := f.Run(t.Context()); !errors.Is(err, feed.ErrSetup) || !strings.Contains(err.Error(), `lists "product"`) {
		t.Errorf("err = %v", err)
	}
}

func TestCheck_ReportsARuleWithoutATopic(t *testing.T) {
	w := newWorld(t)
	f, err := kafkafeed.New(kafkafeed.Config{Brokers: w.kafka.ListenAddrs(), Topics: []string{topic}, Group: "shop", Logger: slog.New(slog.DiscardHandler)})
	must(t, err)
	for _, table := range []string{"postgres.public.products", "orders"} {
		kafkafeed.Keys(f, table, w.products, func(r kafkafeed.Row) (int64, error) { return r.Int64("id") })
	}
	feedtest.Run(t, f)
	feedtest.Eventually(t, "the feed catches up", func() bool { return f.Stats().CaughtUp })
	findings := func() string { return fmt.Sprint(w.products.Client().Check(t.Context())) }
	if found := findings(); strings.Count(found, "no topic of the feed") != 1 || !strings.Contains(found, "the table orders") {
		t.Errorf("Check = %s", found)
	}

	w.produce(t, `{"id":1}`, strings.Replace(event("u"), `"products"`, `"customers"`, 1)) // the topic carries several tables
	feedtest.Eventually(t, "the finding clears", func() bool { return !strings.Contains(findings(), "no topic of the feed") })
}
