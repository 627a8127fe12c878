package mysqlfeed_test

import (
	"context"
	"log"
	"os"
	"os/signal"
	"testing"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/feedtest"
	"github.com/go-nearside/nearside/invalidation/mysqlfeed"
)

// newProductFeed returns a feed that invalidates products by their ID.
func newProductFeed(dsn string, products *cache.Cache[int64, string]) (*mysqlfeed.Feed, error) {
	f, err := mysqlfeed.New(mysqlfeed.Config{DSN: dsn, Name: "shop"})
	if err != nil {
		return nil, err
	}
	mysqlfeed.Keys(f, "products", products, func(r mysqlfeed.Row) (int64, error) { return r.Int64("id") })
	return f, nil
}

var products *cache.Cache[int64, string] // from cache.New

func Example() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	f, err := newProductFeed("shop:secret@tcp(127.0.0.1:3306)/shop", products)
	if err == nil {
		err = f.Run(ctx) // in a goroutine of every instance; stop it before closing the cache client
	}
	if err != nil {
		log.Print(err)
	}
}

func TestExample_WorksWithTheDocumentedGrants_Long(t *testing.T) {
	w := newWorld(t)
	w.SQL(t, `CREATE USER app IDENTIFIED BY 'secret';
		GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO app;
		GRANT SELECT ON shop.* TO app;`)
	p := w.process(t)
	f, err := newProductFeed(w.DSN("app:secret"), p.products)
	must(t, err)
	feedtest.Run(t, f)
	feedtest.Eventually(t, "the feed catches up", func() bool { return f.Stats().CaughtUp })
	cached(t, p.products, 1)
	w.SQL(t, "UPDATE products SET name = 'new'")
	await(t, p.products, 1, "new")
}
