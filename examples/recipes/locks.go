package recipes

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/go-nearside/nearside/lock"
)

var errSuperseded = errors.New("the lock has a newer holder")

// changeBalance is the work of a lock's holder. It returns pgx.ErrNoRows if the account does not exist or a newer
// holder has already read it.
func changeBalance(ctx context.Context, db *pgxpool.Pool, lease *lock.Lease, id int64, change func(int64) int64) error {
	var balance int64
	// Raise the fence before reading, so that an earlier holder can no longer write.
	err := db.QueryRow(ctx, "UPDATE accounts SET fence = $1 WHERE id = $2 AND fence <= $1 RETURNING balance", lease.Fence(), id).Scan(&balance)
	if err != nil {
		return err
	}
	result, err := db.Exec(ctx, "UPDATE accounts SET balance = $3 WHERE id = $2 AND fence = $1", lease.Fence(), id, change(balance))
	if err == nil && result.RowsAffected() == 0 {
		return errSuperseded
	}
	return err
}
