package recipes

import (
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/pgtest"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

func TestMain(m *testing.M) { redistest.Run(m) }

// patience is a timeout that a busy machine does not reach.
const patience = 15 * time.Second

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func openDB(t *testing.T) *pgxpool.Pool {
	server := pgtest.Start(t, "wal_level=logical", "max_slot_wal_keep_size=1GB")
	server.SQL(t, `
		CREATE TABLE products (id bigint PRIMARY KEY, name text, category text, cents bigint);
		CREATE TABLE templates (name text PRIMARY KEY, source text);
		CREATE TABLE accounts (id bigint PRIMARY KEY, balance bigint, fence bigint NOT NULL DEFAULT 0);
		CREATE TABLE devices (id uuid PRIMARY KEY, name text);
		CREATE TABLE users (id bigint PRIMARY KEY, password_hash text, logouts bigint NOT NULL DEFAULT 0);
		CREATE TABLE members (id bigint PRIMARY KEY, name text, email text UNIQUE, admin boolean, password_hash text);
		INSERT INTO members VALUES (1, 'Ada', 'ada@example.com', true, 'hash');
		INSERT INTO users VALUES (1, 'hash of old');
		INSERT INTO products VALUES (1, 'kite', 'toys', 100), (2, 'ball', 'toys', 200), (3, 'saw', 'tools', 300);
		INSERT INTO accounts VALUES (1, 100)`)
	db, err := pgxpool.New(t.Context(), server.URL)
	must(t, err)
	t.Cleanup(db.Close)
	return db
}

func openClient(t *testing.T, server *redistest.Server) *cache.Client {
	client, err := cache.Open(server.Client(t), cache.Config{ReadBudget: patience, WriteBudget: patience, Heartbeat: patience})
	must(t, err)
	t.Cleanup(func() { client.Close() })
	return client
}
