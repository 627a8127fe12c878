package mysqlfeed_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/invalidation/feed"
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

func TestKeys_RefusesAnInexactColumnWithoutNormalize(t *testing.T) {
	w := newWorld(t)
	p := w.process(t)
	topics, err := cache.New[string, string](p.client, "topics", nil, cache.Policy{TTL: time.Hour})
	must(t, err)
	exact := flavor("utf8mb4_0900_bin", "utf8mb4_nopad_bin")
	for i, c := range []struct {
		column, options string
		refused         bool
	}{
		{"VARCHAR(9)", "", true},
		{"VARCHAR(9) COLLATE utf8mb4_bin", "", true}, // it ignores trailing spaces
		{"TEXT CHARACTER SET latin1", "COLLATE " + exact, true},
		{"ENUM('NEWS', 'it''s COLLATE binary')", "", true},
		{"CHAR(9) COMMENT 'not COLLATE " + exact + "'", "", true},
		{"VARCHAR(9) COLLATE " + exact, "", false},
		{"VARCHAR(9)", "COLLATE " + exact, false},
		{"VARBINARY(9)", "", false},
	} {
		table := fmt.Sprint("topics", i)
		w.SQL(t, fmt.Sprintf("CREATE TABLE %s (id INT PRIMARY KEY, slug %s) %s; INSERT INTO %[1]s VALUES (1, 'NEWS')", table, c.column, c.options))
		if n := w.Value(t, "SELECT COUNT(*) FROM "+table+" WHERE slug = 'news' OR slug = 'NEWS '"); (n == "1") != c.refused {
			t.Fatalf("%+v: other spellings find %s rows", c, n)
		}
		rule := func(f *mysqlfeed.Feed) {
			mysqlfeed.Keys(f, table, topics, func(r mysqlfeed.Row) (string, error) { return r.Text("SLUG") })
		}
		if !c.refused {
			p.start(t, mysqlfeed.Config{}, rule).stop()
			continue
		}
		f := p.newFeed(t, mysqlfeed.Config{})
		rule(f)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		if err := f.Run(ctx); !errors.Is(err, feed.ErrSetup) || !strings.Contains(err.Error(), "Hooks.Normalize") {
			t.Errorf("%+v: Run = %v", c, err)
		}
		cancel()
	}
}

// Unlike PostgreSQL, the server logs generated columns.
func TestIgnore_CountsGeneratedColumns(t *testing.T) {
	w := newWorld(t)
	p := w.process(t)
	for _, kind := range []string{"STORED", "VIRTUAL"} {
		w.SQL(t, "CREATE TABLE "+kind+"_posts (id BIGINT PRIMARY KEY, views INT, name VARCHAR(9) AS (CONCAT('v', views)) "+kind+"); INSERT INTO "+kind+"_posts (id, views) VALUES (1, 0)")
		posts := p.cacheOf(t, kind, kind+"_posts")
		p.start(t, mysqlfeed.Config{}, func(f *mysqlfeed.Feed) {
			feed.KeysWith(f, kind+"_posts", posts, byID, feed.Options{Ignore: []string{"views"}})
		})
		p.sync(t)
		cached(t, posts, 1)
		w.SQL(t, "UPDATE "+kind+"_posts SET views = 1")
		await(t, posts, 1, "v1")
		p.stop()
	}
}
