package recipes

import (
	"context"
	"errors"
	"log"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/go-nearside/nearside/cache"
)

func setPrice(ctx context.Context, db *pgxpool.Pool, products *Products, id, cents int64) error {
	_, err := db.Exec(ctx, "UPDATE products SET cents = $2 WHERE id = $1", id, cents)
	// Invalidate even after an error or a cancellation, because the write may have been committed.
	if err := products.Invalidate(context.WithoutCancel(ctx), id); err != nil {
		log.Print(err) // do not fail the request
	}
	return err
}

func rename(ctx context.Context, db *pgxpool.Pool, products *Products, id int64, name string) (Product, error) {
	p, err := products.Update(ctx, id, func(ctx context.Context) (p Product, err error) {
		// Return the row as the database stored it.
		err = db.QueryRow(ctx, "UPDATE products SET name = $2 WHERE id = $1 RETURNING id, name, category, cents", id, name).
			Scan(&p.ID, &p.Name, &p.Category, &p.Cents)
		return p, err
	})
	if err != nil && cache.Committed(err) {
		log.Print(err) // only the cache lags, so do not fail the request
		return p, nil
	}
	return p, err
}

type txKey struct{}

func transact(ctx context.Context, db *pgxpool.Pool, work func(context.Context, pgx.Tx) error) error {
	ctx, finish := cache.InTx(ctx)
	defer func() { // runs after the commit or rollback
		if err := finish(); err != nil {
			log.Print(err) // do not fail the request; unconfirmed invalidations are retried
		}
	}()
	return pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error { return work(context.WithValue(ctx, txKey{}, tx), tx) })
}

func setPriceInTx(ctx context.Context, db *pgxpool.Pool, prices *cache.Cache[int64, int64], id, cents int64) error {
	return transact(ctx, db, func(ctx context.Context, tx pgx.Tx) error {
		_, err := tx.Exec(ctx, "UPDATE products SET cents = $2 WHERE id = $1", id, cents)
		return errors.Join(err, prices.Invalidate(ctx, id)) // it is sent after the commit
	})
}
