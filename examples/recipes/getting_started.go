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

// Member is a row of the table members. JSON omits one of its fields, so it stays in the local tier.
type Member struct {
	ID           int64
	Name, Email  string
	Admin        bool
	PasswordHash string `json:"-"`
}

// Members caches them by ID.
type Members = cache.Cache[int64, Member]

func newMembers(client *cache.Client, db *pgxpool.Pool) (*Members, error) {
	load := func(ctx context.Context, id int64) (m Member, err error) {
		err = db.QueryRow(ctx, "SELECT id, name, email, admin, password_hash FROM members WHERE id = $1", id).
			Scan(&m.ID, &m.Name, &m.Email, &m.Admin, &m.PasswordHash)
		if errors.Is(err, pgx.ErrNoRows) {
			err = cache.ErrNotFound
		}
		return m, err
	}
	return cache.New(client, "member", cache.Single(load), cache.Policy{TTL: time.Hour})
}

// saveMember writes every column, as an ORM does.
func saveMember(ctx context.Context, db *pgxpool.Pool, members *Members, m Member) error {
	_, err := db.Exec(ctx, "UPDATE members SET name = $2, email = $3, admin = $4, password_hash = $5 WHERE id = $1",
		m.ID, m.Name, m.Email, m.Admin, m.PasswordHash)
	if err := members.Invalidate(context.WithoutCancel(ctx), m.ID); err != nil {
		log.Print(err)
	}
	return err
}

func renameMember(ctx context.Context, db *pgxpool.Pool, members *Members, id int64, name string) error {
	m, err := members.Get(cache.Bypass(ctx), id) // the current row, with all its fields
	if err != nil {
		return err
	}
	m.Name = name
	return saveMember(ctx, db, members, m) // writes every column, and invalidates the row
}
