package main

import (
	"context"
	"database/sql"
)

// This file is a data layer that knows nothing about caching.

const schema = `
	CREATE TABLE IF NOT EXISTS users (id bigint PRIMARY KEY, login text NOT NULL UNIQUE, name text NOT NULL, seen_at timestamptz);
	CREATE TABLE IF NOT EXISTS products (id bigint PRIMARY KEY, title text NOT NULL);
	CREATE TABLE IF NOT EXISTS orders (id bigint PRIMARY KEY, user_id bigint REFERENCES users ON DELETE CASCADE, product_id bigint REFERENCES products);
	INSERT INTO users VALUES (1, 'ada', 'Ada') ON CONFLICT DO NOTHING;
	INSERT INTO products VALUES (1, 'kite') ON CONFLICT DO NOTHING;
	INSERT INTO orders VALUES (1, 1, 1) ON CONFLICT DO NOTHING;
	ALTER TABLE users REPLICA IDENTITY FULL;
	ALTER TABLE orders REPLICA IDENTITY FULL`

// User is a row of users.
type User struct {
	ID   int64
	Name string
}

// Order is a row of orders, with the title of its product.
type Order struct {
	ID, ProductID int64
	Title         string
}

// Queries has the application's SQL.
type Queries struct{ db *sql.DB }

// UserByLogin returns sql.ErrNoRows for an unknown login.
func (q *Queries) UserByLogin(ctx context.Context, login string) (*User, error) {
	var u User
	if err := q.db.QueryRowContext(ctx, "SELECT id, name FROM users WHERE login = $1", login).Scan(&u.ID, &u.Name); err != nil {
		return nil, err
	}
	return &u, nil
}

// Orders returns the orders of a user.
func (q *Queries) Orders(ctx context.Context, userID int64) (orders []Order, err error) {
	rows, err := q.db.QueryContext(ctx, "SELECT o.id, p.id, p.title FROM orders o JOIN products p ON p.id = o.product_id WHERE o.user_id = $1 ORDER BY o.id", userID)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	for rows.Next() {
		var o Order
		if err := rows.Scan(&o.ID, &o.ProductID, &o.Title); err != nil {
			return nil, err
		}
		orders = append(orders, o)
	}
	return orders, rows.Err()
}

// Rename changes the name of a user.
func (q *Queries) Rename(ctx context.Context, id int64, name string) error {
	_, err := q.db.ExecContext(ctx, "UPDATE users SET name = $2 WHERE id = $1", id, name)
	return err
}

// MarkSeen records a request of a user.
func (q *Queries) MarkSeen(ctx context.Context, id int64) error {
	_, err := q.db.ExecContext(ctx, "UPDATE users SET seen_at = now() WHERE id = $1", id)
	return err
}
