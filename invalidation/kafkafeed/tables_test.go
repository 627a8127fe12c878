package kafkafeed_test

import (
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/tables"
	"github.com/go-nearside/nearside/internal/dev/feedtest"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/dev/tablestest"
	"github.com/go-nearside/nearside/internal/feedhook"
	"github.com/go-nearside/nearside/internal/hook"
	"github.com/go-nearside/nearside/invalidation/kafkafeed"
)

func TestWrap_FollowsDebeziumEvents(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	const topic = "shop.public.orders"
	kafka, err := kfake.NewCluster(kfake.SeedTopics(1, topic))
	check(err)
	defer kafka.Close()
	debezium, err := kgo.NewClient(kgo.SeedBrokers(kafka.ListenAddrs()...), kgo.DefaultProduceTopic(topic))
	check(err)
	defer debezium.Close()

	redis, quiet := redistest.Shared(t), slog.New(slog.DiscardHandler)
	set, err := tables.Open("redis://"+redis.Addr(), cache.Config{Namespace: redis.Prefix(t), Logger: quiet})
	check(err)
	defer set.Close()
	var queries atomic.Int64
	version := tablestest.Reading(set, tables.Wrap(set, "orders", func(int64) (int64, error) { return queries.Add(1), nil }, tables.Key("orders", "user_id")))
	f, err := kafkafeed.New(kafkafeed.Config{Brokers: kafka.ListenAddrs(), Topics: []string{topic}, Group: "shop", Logger: quiet})
	check(err)
	check(set.Start(t.Context(), f))
	cached := func() (n int64) {
		feedtest.Eventually(t, "the result is cached", func() bool {
			previous := n
			n, _ = version(7)
			return n == previous
		})
		return n
	}

	for _, userID := range []string{`7`, `"Bw=="`} { // the second is a decimal
		before := cached()
		event := `{"op":"c","after":{"id":1,"user_id":` + userID + `},"source":{"table":"orders"}}`
		check(debezium.ProduceSync(t.Context(), kgo.KeyStringRecord(`{"id":1}`, event)).FirstErr())
		feedtest.Eventually(t, "the result is invalidated", func() bool { return cached() > before })
	}
	if err := set.Sync(t.Context()); !errors.Is(err, errors.ErrUnsupported) {
		t.Errorf("Sync: %v", err)
	}
}

// Results of tables.Shared are shared between the feeds with one origin.
func TestNew_OriginFollowsFromBrokersTopicsAndGroup(t *testing.T) {
	origin := func(brokers, topics, group string) feedhook.Origin {
		f, err := kafkafeed.New(kafkafeed.Config{Brokers: strings.Fields(brokers), Topics: strings.Fields(topics), Group: group})
		if err != nil {
			t.Fatal(err)
		}
		return hook.Of(f).Origin()
	}
	const brokers = "127.0.0.1:1 127.0.0.1:2"
	first := origin(brokers, "users orders", "shop")
	if reordered := origin("127.0.0.1:2 127.0.0.1:1", "orders users", "shop"); first == "" || reordered != first {
		t.Errorf("got %s and %s", first, reordered)
	}
	for _, other := range []feedhook.Origin{origin("127.0.0.1:3", "users orders", "shop"), origin(brokers, "users", "shop"), origin(brokers, "users orders", "blog")} {
		if other == first {
			t.Errorf("two feeds have the origin %s", first)
		}
	}
}
