package recipes

import (
	"context"
	"errors"
	"log"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/go-nearside/nearside/cache"
)

// Page identifies 50 products of a category. The first page has the number 0.
type Page struct {
	Category string
	Number   int
}

// Lists caches the product IDs of each page.
type Lists = cache.Cache[Page, []int64]

func newLists(client *cache.Client, db *pgxpool.Pool) (*Lists, error) {
	load := func(ctx context.Context, p Page) ([]int64, error) {
		rows, err := db.Query(ctx, "SELECT id FROM products WHERE category = $1 ORDER BY id LIMIT 50 OFFSET $2", p.Category, 50*p.Number)
		if err != nil {
			return nil, err
		}
		return pgx.CollectRows(rows, pgx.RowTo[int64])
	}
	return cache.New(client, "product-list", cache.Single(load), cache.Policy{TTL: time.Hour}, cache.Hooks[Page, []int64]{
		Tags: func(p Page, _ []int64) []string { return []string{"category:" + p.Category} },
	})
}

func move(ctx context.Context, db *pgxpool.Pool, products *Products, id int64, to string) error {
	var from string
	err := pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
		// The row lock keeps a concurrent move from changing the old category.
		if err := tx.QueryRow(ctx, "SELECT category FROM products WHERE id = $1 FOR UPDATE", id).Scan(&from); err != nil {
			return err
		}
		_, err := tx.Exec(ctx, "UPDATE products SET category = $2 WHERE id = $1", id, to)
		return err
	})
	ctx = context.WithoutCancel(ctx)
	if err := errors.Join(products.Invalidate(ctx, id), products.Client().InvalidateTags(ctx, "category:"+from, "category:"+to)); err != nil {
		log.Print(err)
	}
	return err
}
