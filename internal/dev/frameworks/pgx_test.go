package frameworks

import (
	"context"
	"errors"
	"io"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/pgtest"
)

func TestPgx_WorksAsLoader(t *testing.T) {
	server := pgtest.Start(t)
	server.SQL(t, "CREATE TABLE users AS SELECT id, 'Ada' AS name FROM generate_series(0, 100) id")
	config, err := pgxpool.ParseConfig(server.URL)
	must(t, err)
	config.MaxConns = 4
	pool, err := pgxpool.NewWithConfig(t.Context(), config)
	must(t, err)
	defer pool.Close()
	load := func(ctx context.Context, id int) (name string, err error) {
		err = pool.QueryRow(ctx, "SELECT name FROM users, pg_sleep(0.001) WHERE id = $1", id).Scan(&name)
		return name, err
	}

	t.Run("deleted row is not served stale", func(t *testing.T) {
		s, policy := newService(t), cache.Resilient(time.Second)
		policy.SoftTimeout = cache.Off // a slow machine must not cause a stale read
		users := newInstance(t, s, load, policy)
		must(t, users.Set(t.Context(), 100, "Ada"))
		server.SQL(t, "DELETE FROM users WHERE id = 100")
		time.Sleep(policy.TTL)
		for range 2 {
			if name, err := users.Get(t.Context(), 100); !errors.Is(err, pgx.ErrNoRows) {
				t.Errorf("Get = %q, %v; want pgx.ErrNoRows", name, err)
			}
		}
		if s.log.Count("Hooks.NotFound") != 1 {
			t.Errorf("want one hint, got %q", &s.log)
		}
		must(t, users.Client().Close())
		outage := newInstance(t, s, func(context.Context, int) (string, error) { return "", io.EOF }, policy)
		if name, err := outage.Get(t.Context(), 100); !errors.Is(err, io.EOF) {
			t.Errorf("during a later outage, Get = %q, %v", name, err)
		}
	})

	t.Run("burst with MaxLoads equal to the pool size", func(t *testing.T) {
		s := newService(t)
		s.config.MaxLoads = int(config.MaxConns)
		users := newInstance(t, s, load, hour)
		concurrently(100, func(id int) {
			if name, err := users.Get(t.Context(), id); name != "Ada" {
				t.Errorf("Get(%d) = %q, %v", id, name, err)
			}
		})
	})
}
