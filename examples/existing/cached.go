package main

import (
	"context"

	"github.com/go-nearside/nearside/cache/tables"
)

// Store is Queries with cached reads. Its fields hide the methods of the same names, so callers do not change.
type Store struct {
	*Queries
	UserByLogin func(ctx context.Context, login string) (*User, error)
	Orders      func(ctx context.Context, userID int64) ([]Order, error)
}

func newStore(set *tables.Set, q *Queries) *Store {
	return &Store{
		Queries: q,
		UserByLogin: tables.Wrap(set, "user by login", q.UserByLogin,
			tables.Result("users", "id", func(u *User) int64 { return u.ID }).Ignore("seen_at")),
		Orders: tables.Wrap(set, "orders", q.Orders,
			tables.Key("orders", "user_id"),
			tables.Each("products", "id", func(o Order) int64 { return o.ProductID })),
	}
}
