package ratelimit_test

import (
	"context"
	"fmt"
	"log"
	"net/http"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/ratelimit"
)

// connect starts a Redis for an example.
func connect() (rdb *redis.Client, end func()) {
	server, err := miniredis.Run()
	if err != nil {
		panic(err)
	}
	rdb = redis.NewClient(&redis.Options{Addr: server.Addr()})
	return rdb, func() { rdb.Close(); server.Close() }
}

func Example() {
	rdb, end := connect()
	defer end()

	limiter, err := ratelimit.New(rdb, "login", ratelimit.Options{Budget: time.Second})
	if err != nil {
		panic(err)
	}
	defer limiter.Close()

	for range 3 {
		r, err := limiter.Allow(context.Background(), "ada", ratelimit.PerHour(2).Strict()) // never more in any hour
		if err != nil {
			panic(err)
		}
		fmt.Println(r.Allowed, r.Remaining, r.RetryAfter.Round(time.Hour))
	}
	// Output:
	// true 1 0s
	// true 0 0s
	// false 0 1h0m0s
}

func ExampleLimiter_Allow_several() {
	rdb, end := connect()
	defer end()
	limiter, err := ratelimit.New(rdb, "api", ratelimit.Options{Budget: time.Second})
	if err != nil {
		panic(err)
	}
	defer limiter.Close()

	// The tighter limit decides, and a denial charges neither limit.
	limits := []ratelimit.Limit{ratelimit.PerSecond(10).Burst(20).Named("burst"), ratelimit.Per(25, 24*time.Hour).Fixed().Named("daily")}
	r, _ := limiter.AllowN(context.Background(), "key-1", 20, limits...)
	fmt.Println(r.Allowed, r.Limit, r.Remaining)
	r, _ = limiter.AllowN(context.Background(), "key-1", 6, limits...)
	fmt.Println(r.Allowed, r.Limit, r.Remaining)
	// Output:
	// true burst 0
	// false daily 5
}

// A login is limited by both account and address. A denial charges neither.
func ExampleLimiter_AllowAll() {
	rdb, end := connect()
	defer end()
	limiter, err := ratelimit.New(rdb, "login", ratelimit.Options{Budget: time.Second})
	if err != nil {
		panic(err)
	}
	defer limiter.Close()

	login := func(user, address string) {
		r, err := limiter.AllowAll(context.Background(),
			ratelimit.Request{ID: "user " + user, Limits: []ratelimit.Limit{ratelimit.PerHour(2).Strict().Named("user")}},
			ratelimit.Request{ID: "from " + address, Limits: []ratelimit.Limit{ratelimit.PerHour(3).Strict().Named("address")}})
		fmt.Println(r.Allowed, r.Limit, r.Remaining, err)
	}
	login("ada", "203.0.113.7")
	login("ada", "203.0.113.7")
	login("ada", "203.0.113.7")
	login("grace", "203.0.113.7")
	login("barbara", "203.0.113.7")
	// Output:
	// true user 1 <nil>
	// true user 0 <nil>
	// false user 0 <nil>
	// true address 0 <nil>
	// false address 0 <nil>
}

// A worker waits to stay within a third-party rate limit.
func ExampleLimiter_Wait() {
	rdb, end := connect()
	defer end()
	limiter, err := ratelimit.New(rdb, "mail", ratelimit.Options{Budget: time.Second})
	if err != nil {
		panic(err)
	}
	defer limiter.Close()

	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	for mail := range 3 {
		if err := limiter.Wait(ctx, "smtp.example.org", ratelimit.PerSecond(100).Burst(1)); err != nil {
			fmt.Println(err)
			return
		}
		fmt.Println("mail", mail)
	}
	// Output:
	// mail 0
	// mail 1
	// mail 2
}

// Limits are values, and can come from a configuration.
func ExampleLimit() {
	for _, l := range []ratelimit.Limit{
		ratelimit.PerSecond(10),                        // a burst of 10, then one every 100 ms
		ratelimit.PerSecond(10).Burst(100),             // a burst of 100
		ratelimit.Per(1000, 24*time.Hour).Named("day"), // shown to the client by name
		ratelimit.PerMinute(0),
	} {
		fmt.Println(l, l.Check())
	}
	// Output:
	// 10/1s <nil>
	// 10/1s <nil>
	// day <nil>
	// 0/1m0s the limit 0/1m0s is without requests: the count must be at least 1
}

// A batch is decided in one round trip.
func ExampleLimiter_AllowMany() {
	rdb, end := connect()
	defer end()
	limiter, err := ratelimit.New(rdb, "mail", ratelimit.Options{Budget: time.Second})
	if err != nil {
		panic(err)
	}
	defer limiter.Close()

	daily := []ratelimit.Limit{ratelimit.Per(2, 24*time.Hour)}
	results, err := limiter.AllowMany(context.Background(), []ratelimit.Request{
		{ID: "ada", Limits: daily},
		{ID: "grace", Cost: 2, Limits: daily},
	})
	if err != nil {
		panic(err)
	}
	for _, r := range results {
		fmt.Println(r.Allowed, r.Remaining)
	}
	// Output:
	// true 1
	// true 0
}

// Peek reports the remaining quota without charging.
func ExampleLimiter_Peek() {
	rdb, end := connect()
	defer end()
	limiter, err := ratelimit.New(rdb, "api", ratelimit.Options{Budget: time.Second})
	if err != nil {
		panic(err)
	}
	defer limiter.Close()

	r, err := limiter.Peek(context.Background(), "key-1", ratelimit.PerMinute(60))
	fmt.Println(r.Remaining, err)
	// Output: 60 <nil>
}

func ExampleLimiter_Reset() {
	rdb, end := connect()
	defer end()
	limiter, err := ratelimit.New(rdb, "login", ratelimit.Options{Budget: time.Second})
	if err != nil {
		panic(err)
	}
	defer limiter.Close()

	ctx := context.Background()
	try := func() {
		r, err := limiter.Allow(ctx, "ada", ratelimit.PerHour(1))
		fmt.Println(r.Allowed, err)
	}
	try()
	try()
	fmt.Println(limiter.Reset(ctx, "ada")) // for example, after a support request
	try()
	// Output:
	// true <nil>
	// false <nil>
	// <nil>
	// true <nil>
}

// During a Redis outage, each of four processes allows a quarter of the limit.
func ExampleFailLocal() {
	rdb, end := connect()
	end() // simulate a Redis outage
	limiter, err := ratelimit.New(rdb, "api", ratelimit.Options{OnFailure: ratelimit.FailLocal(0.25)})
	if err != nil {
		panic(err)
	}
	defer limiter.Close()

	passed := 0
	for range 40 {
		r, err := limiter.Allow(context.Background(), "key-1", ratelimit.PerHour(40))
		if err != nil {
			panic(err)
		}
		if r.Allowed {
			passed++
		}
	}
	fmt.Println(passed)
	// Output: 10
}

func ExampleLimiter_GiveBack() {
	rdb, end := connect()
	defer end()
	limiter, err := ratelimit.New(rdb, "login", ratelimit.Options{OnFailure: ratelimit.FailClosed, Budget: time.Second})
	if err != nil {
		panic(err)
	}
	defer limiter.Close()
	ctx := context.Background()
	checkPassword := func(_, password string) bool { return password == "right" }

	login := func(user, password, address string) int {
		r, err := limiter.AllowAll(ctx,
			ratelimit.Request{ID: "user " + user, Limits: []ratelimit.Limit{ratelimit.PerMinute(5).Strict()}},
			ratelimit.Request{ID: "from " + address, Limits: []ratelimit.Limit{ratelimit.PerMinute(50)}})
		if err != nil || r.Source == ratelimit.SourceClosed {
			return http.StatusServiceUnavailable // the limit cannot be checked
		}
		if !r.Allowed {
			return http.StatusTooManyRequests // r.RetryAfter is the time to wait
		}
		if !checkPassword(user, password) {
			return http.StatusUnauthorized
		}
		if err := limiter.GiveBack(ctx, r); err != nil { // only failed attempts count
			log.Print(err)
		}
		return http.StatusOK
	}
	for _, password := range []string{"right", "a", "b", "c", "d", "e", "right"} {
		fmt.Print(login("ada", password, "203.0.113.7"), " ")
	}
	// Output: 200 401 401 401 401 401 429
}

func ExampleLimiter_Settle() {
	rdb, end := connect()
	defer end()
	limiter, err := ratelimit.New(rdb, "api", ratelimit.Options{Budget: time.Second})
	if err != nil {
		panic(err)
	}
	defer limiter.Close()
	ctx := context.Background()
	generate := func() int64 { return 1250 }

	budget := ratelimit.PerCalendarMonth(100_000, time.UTC).Named("tokens")
	r, err := limiter.AllowN(ctx, "acme", 4000, budget) // reserve the maximum
	if err == nil && r.Allowed {
		err = limiter.Settle(ctx, r, generate()) // pay the actual cost
	}
	r, _ = limiter.Peek(ctx, "acme", budget)
	fmt.Println(r.Remaining, err)
	// Output: 98750 <nil>
}
