package tables_test

import (
	"context"
	"fmt"
	"log"

	"github.com/alicebob/miniredis/v2"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/tables"
)

// A service without a feed names the rows that it changes. See examples/existing for one with a feed.
func Example() {
	server, err := miniredis.Run()
	if err != nil {
		log.Fatal(err)
	}
	defer server.Close()
	ctx := context.Background()

	type Order struct{ ID, UserID, Total int64 }
	type ListOrdersParams struct{ UserID, Limit int64 }
	order := Order{ID: 1, UserID: 7, Total: 10}
	listOrders := func(context.Context, ListOrdersParams) ([]Order, error) { return []Order{order}, nil } // a query

	set, err := tables.Open("redis://"+server.Addr(), cache.Config{Namespace: "shop"})
	if err != nil {
		log.Fatal(err)
	}
	defer set.Close()
	listOrders = tables.Wrap(set, "orders", listOrders,
		tables.Field("orders", "user_id", func(p ListOrdersParams) int64 { return p.UserID }))
	if err := set.Start(ctx, nil); err != nil {
		log.Fatal(err)
	}
	fmt.Println(listOrders(ctx, ListOrdersParams{UserID: 7, Limit: 20}))

	order.Total = 25 // a commit
	set.Changed(ctx, "orders", "id", order.ID, "user_id", order.UserID)
	fmt.Println(listOrders(ctx, ListOrdersParams{UserID: 7, Limit: 20}))
	// Output:
	// [{1 7 10}] <nil>
	// [{1 7 25}] <nil>
}
