package frameworks

import (
	"context"
	"database/sql"
	"testing"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib"
	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/feedtest"
	"github.com/go-nearside/nearside/internal/dev/pgtest"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/invalidation/feed"
	"github.com/go-nearside/nearside/invalidation/streamfeed"
)

// moveOutbox moves pending changes to the stream. It may run on several instances concurrently.
func moveOutbox(ctx context.Context, db *sql.DB, rdb redis.UniversalClient) error {
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback() // no effect after Commit
	rows, err := tx.QueryContext(ctx, `DELETE FROM outbox WHERE n IN (SELECT n FROM outbox ORDER BY n LIMIT 1000 FOR UPDATE SKIP LOCKED) RETURNING product_id`)
	if err != nil {
		return err
	}
	defer rows.Close()
	var changes []streamfeed.Change
	for rows.Next() {
		var id string
		if err := rows.Scan(&id); err != nil {
			return err
		}
		changes = append(changes, streamfeed.Change{Table: "products", Row: map[string]string{"id": id}})
	}
	if err := rows.Err(); err != nil {
		return err
	}
	if err := streamfeed.Add(ctx, rdb, "shop:changes", 0, changes...); err != nil {
		return err // the rows stay in the outbox
	}
	return tx.Commit() // if this fails, the changes are sent again, which is harmless
}

func TestOutbox_RelaysChangeToStream(t *testing.T) {
	postgres, server := pgtest.Start(t), redistest.Start(t)
	postgres.SQL(t, "CREATE TABLE outbox (n BIGSERIAL PRIMARY KEY, product_id BIGINT NOT NULL); INSERT INTO outbox (product_id) VALUES (42)")
	db, err := sql.Open("pgx", postgres.URL)
	must(t, err)
	defer db.Close()
	rdb := server.Client(t)

	client, err := cache.OpenLocal(cache.Config{})
	must(t, err)
	t.Cleanup(func() { client.Close() })
	products, err := cache.New(client, "products", cache.Single(func(context.Context, int64) (string, error) { return "new", nil }), cache.Policy{TTL: time.Hour})
	must(t, err)
	f, err := streamfeed.New(rdb, streamfeed.Config{Stream: "shop:changes", Group: "shop"})
	must(t, err)
	feed.Keys(f, "products", products, func(r feed.Row) (int64, error) { return r.Int64("id") })
	stop := feedtest.Run(t, f)
	feedtest.Eventually(t, "the feed catches up", func() bool { return f.Stats().CaughtUp })
	stop()
	must(t, products.Set(t.Context(), 42, "old"))

	server.Config(t, "maxmemory", "1")
	if moveOutbox(t.Context(), db, rdb) == nil {
		t.Error("no error although Redis is full")
	}
	server.Config(t, "maxmemory", "0")
	for range 2 {
		must(t, moveOutbox(t.Context(), db, rdb))
	}
	if entries := rdb.XRange(t.Context(), "shop:changes", "-", "+").Val(); len(entries) != 1 || entries[0].Values["id"] != "42" {
		t.Errorf("stream = %v, want product 42 once", entries)
	}
	feedtest.Run(t, f)
	feedtest.Eventually(t, "the product is invalidated", func() bool { name, _ := products.Get(t.Context(), 42); return name == "new" })
}
