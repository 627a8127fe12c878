package recipes

import (
	"context"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/lock"
)

func TestChangeBalance_RejectsAnEarlierHolder(t *testing.T) {
	ctx, db, server := t.Context(), openDB(t), redistest.Start(t)
	open := func() *lock.Locker {
		locker, err := lock.New(server.Client(t), lock.Options{TTL: 4 * patience, Budget: patience})
		must(t, err)
		t.Cleanup(func() { locker.Close() })
		return locker
	}
	paused, err := open().Acquire(ctx, "account 1")
	must(t, err)
	err = changeBalance(ctx, db, paused, 1, func(balance int64) int64 {
		other := open()
		_, err := other.Free(ctx, "account 1") // as if it had expired
		must(t, err)
		must(t, other.Do(ctx, "account 1", func(ctx context.Context, lease *lock.Lease) error {
			return changeBalance(ctx, db, lease, 1, func(balance int64) int64 { return balance - 30 })
		}))
		return balance + 1
	})
	if !errors.Is(err, errSuperseded) {
		t.Errorf("the late write returned %v", err)
	}
	if err := changeBalance(ctx, db, paused, 1, func(int64) int64 { return 0 }); !errors.Is(err, pgx.ErrNoRows) {
		t.Errorf("the late read returned %v", err)
	}
	var balance int64
	if must(t, db.QueryRow(ctx, "SELECT balance FROM accounts").Scan(&balance)); balance != 70 {
		t.Errorf("the balance is %d, want 70", balance)
	}
}
