package cache_test

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
)

// Open one client per process. Its caches share the connection pool and the load limit.
func ExampleOpen() {
	server := miniredis.NewMiniRedis() // in a service: your Redis
	if err := server.Start(); err != nil {
		fmt.Println(err)
		return
	}
	defer server.Close()
	rdb := redis.NewClient(&redis.Options{Addr: server.Addr()})
	defer rdb.Close() // closing the cache client does not close rdb

	client, err := cache.Open(rdb, cache.Config{
		Namespace:  "shop",                // separates services that share a Redis
		ReadBudget: 20 * time.Millisecond, // then fall back to the database
		MaxLoads:   50,                    // the size of the database pool
	})
	if err != nil {
		fmt.Println(err)
		return
	}
	fmt.Println(client.Close())
	// Output: <nil>
}

// All configuration errors are reported together.
func ExampleConfigError() {
	rdb := redis.NewClient(&redis.Options{Addr: "redis:6379"})
	defer rdb.Close()

	_, err := cache.Open(rdb, cache.Config{ReadBudget: -time.Second, MaxLoads: -1})
	fmt.Println(err)
	var wrong *cache.ConfigError
	fmt.Println(errors.As(err, &wrong))
	// Output:
	// cache: Config.ReadBudget is -1s: must be 1ms to 1m0s, 0 for the default
	// Config.MaxLoads is -1: must be 1 to 1000000, or 0 for the default
	// true
}

func ExamplePolicy() {
	client, done := exampleClient()
	defer done()
	users, err := cache.New(client, "user", loadUsers, cache.Policy{
		TTL:          5 * time.Minute,        // how long a value is fresh
		LocalTTL:     10 * time.Second,       // bounds staleness without the bus
		NegativeTTL:  time.Second,            // for rows that do not exist
		RefreshAfter: 0.8,                    // a read after 4 minutes starts a background reload
		StaleTTL:     time.Hour,              // serve expired values for this long if the database fails
		SoftTimeout:  200 * time.Millisecond, // or is slower than this
	})
	if err != nil {
		fmt.Println(err)
		return
	}
	u, err := users.Get(context.Background(), 43)
	fmt.Println(u.Name, err)
	// Output: Grace <nil>
}

// In a cache with a loader, the value lasts for five seconds. After a write, use Update.
func ExampleCache_Set() {
	users, done := exampleUsers()
	defer done()
	ctx := context.Background()

	fmt.Println(users.Set(ctx, 9, User{9, "Edsger"}))
	u, err := users.Get(ctx, 9)
	fmt.Println(u.Name, err)
	// Output:
	// <nil>
	// Edsger <nil>
}

func ExampleCache_Stats() {
	users, done := exampleUsers()
	defer done()
	for range 10 {
		if _, err := users.Get(context.Background(), 43); err != nil {
			fmt.Println(err)
		}
	}

	s := users.Stats() // the same numbers go to OpenTelemetry
	fmt.Println("loads:", s.Loads)
	// Output: loads: 1
}

// A loader panic is returned to its callers as an error.
func ExamplePanicError() {
	client, done := exampleClient()
	defer done()
	load := cache.Single(func(ctx context.Context, id int) (string, error) { panic("a fault of the loader") })
	rows, err := cache.New(client, "row", load, cache.Policy{TTL: time.Minute})
	if err != nil {
		fmt.Println(err)
		return
	}

	_, err = rows.Get(context.Background(), 1)
	var panicked *cache.PanicError
	if errors.As(err, &panicked) {
		fmt.Println(panicked.Value, len(panicked.Stack) > 0)
	}
	// Output: a fault of the loader true
}

// points encodes a point in 16 bytes.
type points struct{}

func (points) Append(dst []byte, p [2]int64) ([]byte, error) {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(dst, uint64(p[0])), uint64(p[1])), nil
}

func (points) Decode(raw []byte) (p [2]int64, err error) {
	if len(raw) != 16 {
		return p, errors.New("a point has 16 bytes") // counted, and the point is reloaded
	}
	return [2]int64{int64(binary.BigEndian.Uint64(raw)), int64(binary.BigEndian.Uint64(raw[8:]))}, nil
}

// A custom codec suits values that are large or slow in JSON.
func ExampleCodec() {
	client, done := exampleClient()
	defer done()
	load := cache.Single(func(ctx context.Context, town string) ([2]int64, error) { return [2]int64{52, 4}, nil })
	towns, err := cache.New(client, "town", load, cache.Policy{TTL: time.Hour}, cache.Hooks[string, [2]int64]{Codec: points{}})
	if err != nil {
		fmt.Println(err)
		return
	}
	fmt.Println(towns.Get(context.Background(), "Delft"))
	// Output: [52 4] <nil>
}
