package recipes

import (
	"context"
	"errors"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/go-nearside/nearside/cache"
)

func newMembersByEmail(members *Members, db *pgxpool.Pool) (*cache.Index[string, int64, Member], error) {
	findID := func(ctx context.Context, email string) (id int64, err error) {
		err = db.QueryRow(ctx, "SELECT id FROM members WHERE lower(email) = $1", email).Scan(&id)
		if errors.Is(err, pgx.ErrNoRows) {
			err = cache.ErrNotFound
		}
		return id, err
	}
	emailOf := func(m Member) string { return m.Email }
	return cache.NewIndex(members, "email", findID, emailOf, cache.IndexHooks[string]{Normalize: strings.ToLower})
}
