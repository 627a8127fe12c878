package mysqlfeed_test

import (
	"context"
	"database/sql"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/invalidation/mysqlfeed"
)

type user struct {
	Email  string
	Banned bool
}

// newUsers is the manual's recipe for a key that the database compares more loosely than the cache.
func newUsers(client *cache.Client, db *sql.DB) (*cache.Cache[string, user], error) {
	load := func(ctx context.Context, email string) (u user, err error) {
		err = db.QueryRowContext(ctx, "SELECT email, banned FROM users WHERE email = ?", email).Scan(&u.Email, &u.Banned)
		if errors.Is(err, sql.ErrNoRows) || err == nil && strings.ToLower(u.Email) != email {
			return user{}, cache.ErrNotFound // no rule would invalidate the row under this key
		}
		return u, err
	}
	return cache.New(client, "users", cache.Single(load), cache.Policy{TTL: time.Hour}, cache.Hooks[string, user]{Normalize: strings.ToLower})
}

func TestRecipe_NoSpellingOutlivesABan_Long(t *testing.T) {
	w := newWorld(t)
	w.SQL(t, "CREATE TABLE users (email VARCHAR(99) COLLATE utf8mb4_unicode_ci PRIMARY KEY, banned BOOL); INSERT INTO users VALUES ('Jose@example.com', false)")
	p := w.process(t)
	users, err := newUsers(p.client, w.DB)
	must(t, err)
	p.start(t, mysqlfeed.Config{}, func(f *mysqlfeed.Feed) {
		mysqlfeed.Keys(f, "users", users, func(r mysqlfeed.Row) (string, error) { return r.Text("email") })
	})
	for _, banned := range []bool{false, true} {
		for email, exists := range map[string]bool{
			"jose@example.com": true, "JOSE@example.com": true,
			"josé@example.com": false, "jose@example.com  ": false, "jo\u200bse@example.com": false, "ｊose@example.com": false,
		} {
			if n := w.Value(t, "SELECT COUNT(*) FROM users WHERE email = '"+email+"'"); n != "1" {
				t.Fatalf("the database does not match %q", email)
			}
			u, err := users.Get(t.Context(), email)
			if found := !errors.Is(err, cache.ErrNotFound); found != exists || found && u.Banned != banned {
				t.Errorf("%q = %+v, %v; banned: %v", email, u, err, banned)
			}
		}
		w.SQL(t, "UPDATE users SET banned = true")
		p.sync(t)
	}
}
