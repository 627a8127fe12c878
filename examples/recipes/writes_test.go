package recipes

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

func TestTransact_InvalidatesAfterTheCommit(t *testing.T) {
	db := openDB(t)
	prices, err := cache.New(openClient(t, redistest.Start(t)), "price", cache.Single(func(ctx context.Context, id int64) (cents int64, err error) {
		queryRow := db.QueryRow
		if tx, ok := ctx.Value(txKey{}).(pgx.Tx); ok {
			queryRow = tx.QueryRow
		}
		err = queryRow(ctx, "SELECT cents FROM products WHERE id = $1", id).Scan(&cents)
		return cents, err
	}), cache.Policy{TTL: time.Hour})
	must(t, err)
	expect := func(ctx context.Context, want int64) {
		t.Helper()
		if cents, err := prices.Get(ctx, 1); cents != want || err != nil {
			t.Errorf("got %d, %v; want %d", cents, err, want)
		}
	}
	for _, step := range []struct {
		result error
		after  int64
	}{{errors.New("roll back"), 100}, {nil, 150}} {
		err := transact(t.Context(), db, func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "UPDATE products SET cents = 150 WHERE id = 1")
			must(t, errors.Join(err, prices.Invalidate(ctx, 1)))
			expect(ctx, 150)
			expect(t.Context(), 100) // another request caches the old row
			return step.result
		})
		if !errors.Is(err, step.result) {
			t.Errorf("transact returned %v, want %v", err, step.result)
		}
		expect(t.Context(), step.after)
	}
	must(t, setPriceInTx(t.Context(), db, prices, 1, 200))
	expect(t.Context(), 200)
}
