package cache_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/go-nearside/nearside/cache"
)

func ExampleCache_GetMany() {
	users, done := exampleUsers()
	defer done()

	found, err := users.GetMany(context.Background(), []int64{43, 404})
	fmt.Println(len(found), found[43].Name, err) // a missing row is not an error
	// Output: 1 Grace <nil>
}

// A loader can fail for some of the rows.
func ExampleKeyErrors() {
	client, done := exampleClient()
	defer done()
	broken := errors.New("page checksum")
	load := func(ctx context.Context, ids []int) (map[int]string, error) {
		return map[int]string{1: "a row"}, &cache.KeyErrors[int]{ByKey: map[int]error{2: broken}}
	}
	rows, err := cache.New(client, "row", load, cache.Policy{TTL: time.Minute})
	if err != nil {
		fmt.Println(err)
		return
	}

	found, err := rows.GetMany(context.Background(), []int{1, 2})
	fmt.Println(found)
	if failed := (*cache.KeyErrors[int])(nil); errors.As(err, &failed) {
		fmt.Println(failed.ByKey[2])
	}
	// Output:
	// map[1:a row]
	// page checksum
}

func ExampleCache_GetResult() {
	users, done := exampleUsers()
	defer done()

	r, err := users.GetResult(context.Background(), 43)
	fmt.Println(r.Value.Name, r.Tier, r.Why, r.Stale, err)
	// Output: Grace loader miss false <nil>
}

func ExampleCache_Invalidate() {
	users, done := exampleUsers()
	defer done()
	ctx := context.Background()

	// Invalidate after the commit, even if the request was canceled.
	err := users.Invalidate(context.WithoutCancel(ctx), 42, 43)
	if errors.Is(err, cache.ErrUnconfirmed) {
		fmt.Println("Redis is unavailable: retried in the background, and already applied in this process")
	}
	fmt.Println(err)
	// Output: <nil>
}

func ExampleCache_InvalidateAll() {
	users, done := exampleUsers()
	defer done()

	fmt.Println(users.InvalidateAll(context.Background())) // after an import: one command, however many keys there are
	// Output: <nil>
}

func ExampleCache_SetMany() {
	users, done := exampleUsers()
	defer done()
	ctx := context.Background()

	// The cache has a loader, so these rows last for five seconds.
	err := users.SetMany(ctx, map[int64]User{7: {7, "Alan"}, 8: {8, "Barbara"}})
	u, _ := users.Get(ctx, 8) // without a load
	fmt.Println(err, u.Name)
	// Output: <nil> Barbara
}

func ExampleCache_Fetch() {
	users, done := exampleUsers()
	defer done()

	// Wrap an existing query to cache its result.
	u, err := users.Fetch(context.Background(), 99, func(ctx context.Context) (User, error) { return User{99, "Linus"}, nil })
	fmt.Println(u.Name, err)
	// Output: Linus <nil>
}

// Stale values are served while the database is down.
func ExampleResilient() {
	client, done := exampleClient()
	defer done()
	disconnect := false
	load := cache.Single(func(ctx context.Context, id int) (string, error) {
		if disconnect {
			return "", errors.New("the database is down")
		}
		return "a price", nil
	})
	policy := cache.Resilient(10 * time.Millisecond) // short, so that the example runs quickly
	policy.StaleTTL, policy.RetryAfter = time.Minute, time.Millisecond
	prices, err := cache.New(client, "price", load, policy)
	if err != nil {
		fmt.Println(err)
		return
	}

	ctx := context.Background()
	_, err = prices.Get(ctx, 1)
	fmt.Println(err)
	disconnect = true
	for r := (cache.Result[string]{}); !r.Stale && err == nil; {
		r, err = prices.GetResult(ctx, 1)
		if r.Stale {
			fmt.Println(r.Value, r.Why)
		}
	}
	fmt.Println(err)
	// Output:
	// <nil>
	// a price failed
	// <nil>
}

// A list is invalidated when one of its rows changes or a row is added.
func ExampleClient_InvalidateTags() {
	client, done := exampleClient()
	defer done()
	ctx := context.Background()
	toys := []int{1, 2} // the rows with category = 'toys'
	load := func(ctx context.Context, category string) ([]int, error) { return slices.Clone(toys), nil }
	lists, err := cache.New(client, "list", cache.Single(load), cache.Policy{TTL: time.Hour}, cache.Hooks[string, []int]{
		Tags: func(category string, products []int) []string {
			tags := []string{"category:" + category}
			for _, id := range products {
				tags = append(tags, fmt.Sprint("product:", id))
			}
			return tags
		},
	})
	if err != nil {
		fmt.Println(err)
		return
	}
	fmt.Println(lists.Get(ctx, "toys"))

	toys = append(toys, 3) // INSERT, commit, then
	fmt.Println(client.InvalidateTags(ctx, "product:3", "category:toys"))
	fmt.Println(lists.Get(ctx, "toys"))
	// Output:
	// [1 2] <nil>
	// <nil>
	// [1 2 3] <nil>
}

// The TTL can depend on the value.
func ExampleHooks_ttl() {
	client, done := exampleClient()
	defer done()
	type order struct {
		Open    bool
		Version uint64
	}
	load := func(ctx context.Context, ids []int) (map[int]order, error) { return map[int]order{1: {true, 7}}, nil }
	orders, err := cache.New(client, "order", load, cache.Policy{TTL: 24 * time.Hour}, cache.Hooks[int, order]{
		TTLFor: func(_ int, o order) time.Duration {
			if o.Open {
				return time.Minute
			}
			return 24 * time.Hour
		},
		Version: func(o order) uint64 { return o.Version }, // an older row never replaces a newer one
	})
	if err != nil {
		fmt.Println(err)
		return
	}
	o, err := orders.Get(context.Background(), 1)
	fmt.Println(o, err)
	// Output: {true 7} <nil>
}

func ExampleClient_Check() {
	client, done := exampleClient()
	defer done()

	for _, f := range client.Check(context.Background()) { // at startup or from an admin page
		if f.Severity == cache.SeverityError {
			fmt.Println(f.What, f.Do)
		}
	}
	// Output:
}

func ExampleConsistent() {
	ctx, client := context.Background(), must(cache.OpenLocal(cache.Config{}))
	defer client.Close()
	loadRole := func(context.Context, int64) (string, error) { return "viewer", nil }
	roles, userID := must(cache.New(client, "role", cache.Single(loadRole), cache.Policy{TTL: time.Hour})), int64(1)

	role, err := roles.Get(cache.Consistent(ctx), userID)
	fmt.Println(role, err)
	// Output: viewer <nil>
}

func ExampleClient_AllowContextKey() {
	type requestIDKey struct{}
	client, _ := cache.OpenLocal(cache.Config{Logger: slog.New(slog.DiscardHandler)})
	defer client.Close()
	names, _ := cache.New(client, "name", cache.Single(func(ctx context.Context, id int) (string, error) {
		fmt.Println("query for", ctx.Value(requestIDKey{}))
		return "Ada", nil
	}), cache.Policy{TTL: time.Hour})
	serve := func(request string) {
		_, _ = names.Get(context.WithValue(context.Background(), requestIDKey{}, request), 1)
	}

	serve("request 1")
	serve("request 2")
	client.AllowContextKey(requestIDKey{}) // or its name from the warning, if the key is not exported
	serve("request 3")
	serve("request 4")
	// Output:
	// query for request 1
	// query for request 2
	// query for request 3
}
