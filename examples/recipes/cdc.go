package recipes

import (
	"context"

	"github.com/go-nearside/nearside/invalidation/pgfeed"
)

// followProducts invalidates changed rows until ctx is done. Call it in a goroutine, and let it return before closing
// the cache client.
func followProducts(ctx context.Context, connString string, products *Products) error {
	f, err := pgfeed.New(pgfeed.Config{ConnString: connString, Slot: "shop"})
	if err != nil {
		return err
	}
	pgfeed.Keys(f, "products", products, func(r pgfeed.Row) (int64, error) { return r.Int64("id") })
	return f.Run(ctx) // returns setup errors, and retries others
}
