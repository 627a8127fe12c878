package invalidation_test

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/invalidation"
)

// prices is an in-memory map in front of a slow source that other processes also modify.
type prices struct {
	bus *invalidation.Bus

	mu     sync.Mutex
	near   map[string]int
	change int // counts invalidations
}

// get returns a price. It caches the price only if the bus is live and no invalidation arrived during the
// read.
func (p *prices) get(key string, read func(string) int) int {
	p.mu.Lock()
	price, ok := p.near[key]
	change := p.change
	p.mu.Unlock()
	if ok {
		return price
	}
	price = read(key)
	p.mu.Lock()
	defer p.mu.Unlock()
	if change == p.change && p.bus.Live() {
		p.near[key] = price
	}
	return price
}

// forget drops some prices.
func (p *prices) forget(keys []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.change++
	for _, key := range keys {
		delete(p.near, key)
	}
}

// forgetAll drops all prices.
func (p *prices) forgetAll(string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.change++
	clear(p.near)
}

// changed drops a price locally and notifies the other processes. Call it after the change.
func (p *prices) changed(ctx context.Context, key string) error {
	p.forget([]string{key})
	return p.bus.Publish(ctx, "prices", key)
}

func Example() {
	server, err := miniredis.Run() // in a service: your Redis
	if err != nil {
		fmt.Println(err)
		return
	}
	defer server.Close()
	rdb := redis.NewClient(&redis.Options{Addr: server.Addr()})
	defer rdb.Close()

	bus, err := invalidation.Open(rdb, invalidation.Config{})
	if err != nil {
		fmt.Println(err)
		return
	}
	defer bus.Close()
	p := &prices{bus: bus, near: map[string]int{}}
	defer bus.Subscribe("prices", invalidation.Handler{Keys: p.forget, Gap: p.forgetAll})()

	fmt.Println(p.get("bread", func(string) int { return 3 }))
	fmt.Println(p.changed(context.Background(), "bread"))
	fmt.Println(p.get("bread", func(string) int { return 4 }))
	// Output:
	// 3
	// <nil>
	// 4
}

// exampleBus returns a bus on a private Redis.
func exampleBus() (bus *invalidation.Bus, end func()) {
	server, err := miniredis.Run()
	if err != nil {
		panic(err)
	}
	rdb := redis.NewClient(&redis.Options{Addr: server.Addr()})
	bus, err = invalidation.Open(rdb, invalidation.Config{})
	if err != nil {
		panic(err)
	}
	return bus, func() {
		_ = bus.Close()
		_ = rdb.Close()
		server.Close()
	}
}

// A handler discards local data on invalidations and gaps.
func ExampleHandler() {
	bus, end := exampleBus()
	defer end()
	near := map[string]int{"bread": 3}
	var mu sync.Mutex
	forgetAll := func() { mu.Lock(); clear(near); mu.Unlock() }

	stop := bus.Subscribe("prices", invalidation.Handler{
		Keys: func(keys []string) { // these keys changed
			mu.Lock()
			defer mu.Unlock()
			for _, key := range keys {
				delete(near, key)
			}
		},
		All: forgetAll,                          // all keys changed
		Gap: func(cause string) { forgetAll() }, // messages may have been missed
	})
	stop() // no further calls
	fmt.Println(len(near))
	// Output: 1
}

func ExampleBus_PublishAll() {
	bus, end := exampleBus()
	defer end()

	fmt.Println(bus.PublishAll(context.Background(), "prices")) // after an import
	// Output: <nil>
}

// A health probe reports whether the process is receiving invalidations.
func ExampleBus_Health() {
	bus, end := exampleBus()
	defer end()

	for !bus.Live() { // a service need not wait if it uses a short local TTL until then
		time.Sleep(time.Millisecond)
	}
	h := bus.Health()
	fmt.Println(h.Live, h.Problem)
	// Output: true <nil>
}
