package main

import (
	"context"
	"database/sql"
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/tables"
	"github.com/go-nearside/nearside/internal/dev/pgtest"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/invalidation/pgfeed"
)

// The README shows the lines from tables.Open to the middleware.
func TestReadme_WrappedFunctionFollowsWrites(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ctx := t.Context()
	redisURL := "redis://" + redistest.Start(t).Addr()
	postgres := pgtest.Start(t, "wal_level=logical", "max_slot_wal_keep_size=1GB")
	feedURL := postgres.URL
	postgres.SQL(t, "CREATE TABLE users (id bigint PRIMARY KEY, name text); INSERT INTO users VALUES (42, 'Ada')")
	db, err := sql.Open("pgx", postgres.URL)
	must(err)
	defer db.Close()

	var queries atomic.Int64
	getUser := func(ctx context.Context, id int64) (name string, err error) {
		queries.Add(1)
		err = db.QueryRowContext(ctx, "SELECT name FROM users WHERE id = $1", id).Scan(&name)
		return name, err
	}
	var handler http.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPut {
			postgres.SQL(t, "UPDATE users SET name = 'Grace'")
			return
		}
		name, err := getUser(r.Context(), 42)
		must(err)
		fmt.Fprint(w, name)
	})

	set, err := tables.Open(redisURL, cache.Config{MaxLoads: 10})
	must(err)
	defer set.Close()
	getUser = tables.Wrap(set, "user", getUser, tables.Key("users", "id"))
	feed, err := pgfeed.New(pgfeed.Config{ConnString: feedURL, Slot: "shop"})
	must(err)
	err = set.Start(ctx, feed)
	must(err)
	handler = set.Middleware(handler)

	redistest.Eventually(t, "a read makes no query", func() bool {
		before := queries.Load()
		return send(handler, "GET", "/") == "Ada" && queries.Load() == before
	})
	send(handler, "PUT", "/")
	if got := send(handler, "GET", "/"); got != "Grace" {
		t.Errorf("got %q after the write, want Grace", got)
	}
}
