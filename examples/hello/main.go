// Hello is the example of the README as a whole program. It uses the Redis at REDIS_ADDR.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
)

func main() {
	ctx := context.Background()
	rdb := redis.NewClient(&redis.Options{Addr: os.Getenv("REDIS_ADDR")}) // default: localhost:6379
	defer rdb.Close()
	client, err := cache.Open(rdb, cache.Config{MaxLoads: 10}) // the size of your database pool
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	users, err := cache.New(client, "user", cache.Single(loadUser), cache.Policy{TTL: 5 * time.Minute})
	if err != nil {
		log.Fatal(err)
	}
	for range 2 {
		name, err := users.Get(ctx, 42) // the first call runs the loader, and the second is served from memory
		fmt.Println(name, err)
	}

	err = users.Invalidate(ctx, 42) // after committing a change to the row
	if err != nil {
		log.Print(err) // an unconfirmed delete is retried in the background
	}
}

func loadUser(ctx context.Context, id int64) (string, error) {
	fmt.Println("query", id) // query your database here; return cache.ErrNotFound for a missing row
	return "Ada", nil
}
