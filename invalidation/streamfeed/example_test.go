package streamfeed_test

import (
	"context"
	"fmt"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/invalidation/streamfeed"
)

// To add changes atomically with a database write, use the outbox recipe in docs/kafka.md.
func ExampleAdd() {
	server, err := miniredis.Run()
	if err != nil {
		panic(err)
	}
	defer server.Close()
	rdb := redis.NewClient(&redis.Options{Addr: server.Addr()})
	defer rdb.Close()

	ctx := context.Background()
	err = streamfeed.Add(ctx, rdb, "shop:changes", 0, streamfeed.Change{Table: "products", Row: map[string]string{"id": "42"}})
	if err != nil {
		panic(err)
	}
	fmt.Println(rdb.XRange(ctx, "shop:changes", "-", "+").Val()[0].Values)
	// Output: map[id:42 table:products]
}
