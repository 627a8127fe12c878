package kafkafeed_test

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/invalidation/kafkafeed"
)

func Example() {
	check := func(err error) {
		if err != nil {
			panic(err)
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	const topic = "shop.public.products"
	kafka, err := kfake.NewCluster(kfake.SeedTopics(1, topic))
	check(err)
	defer kafka.Close()
	table := map[int64]string{1: "kite"}
	server, err := miniredis.Run()
	check(err)
	defer server.Close()
	rdb := redis.NewClient(&redis.Options{Addr: server.Addr()})
	defer rdb.Close()

	client, err := cache.Open(rdb, cache.Config{})
	check(err)
	defer client.Close()
	products, err := cache.New(client, "products", cache.Single(func(ctx context.Context, id int64) (name string, err error) {
		return table[id], nil
	}), cache.Policy{TTL: time.Hour})
	check(err)

	brokers := kafka.ListenAddrs()
	f, err := kafkafeed.New(kafkafeed.Config{Brokers: brokers, Topics: []string{"shop.public.products"}, Group: "shop"})
	check(err)
	kafkafeed.Keys(f, "products", products, func(r kafkafeed.Row) (int64, error) { return r.Int64("id") })
	var running sync.WaitGroup
	running.Go(func() { check(f.Run(ctx)) })
	defer running.Wait() // stop the feed before closing the client
	defer cancel()
	for !f.Stats().CaughtUp && ctx.Err() == nil {
		time.Sleep(10 * time.Millisecond)
	}
	fmt.Println(products.Get(ctx, 1))

	// Another program changes the row, and Debezium reports it.
	table[1] = "red kite"
	debezium, err := kgo.NewClient(kgo.SeedBrokers(brokers...), kgo.DefaultProduceTopic(topic))
	check(err)
	defer debezium.Close()
	check(debezium.ProduceSync(ctx, kgo.KeyStringRecord(`{"id":1}`, `{"op":"u","after":{"id":1},"source":{"table":"products"}}`)).FirstErr())
	for f.Stats().Rows == 0 && ctx.Err() == nil {
		time.Sleep(10 * time.Millisecond)
	}
	fmt.Println(products.Get(ctx, 1))
	// Output:
	// kite <nil>
	// red kite <nil>
}
