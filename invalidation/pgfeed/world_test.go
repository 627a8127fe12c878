package pgfeed_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/feedtest"
	"github.com/go-nearside/nearside/internal/dev/pgtest"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/invalidation/pgfeed"
)

func TestMain(m *testing.M) {
	runRole()
	redistest.Run(m)
}

// world is a PostgreSQL server and a Redis for its caches.
type world struct {
	postgres  *pgtest.Server
	redis     *redistest.Server
	namespace string
}

func newWorld(t *testing.T, settings ...string) *world {
	t.Helper()
	return newWorldWith(t, append([]string{"wal_level=logical", "max_slot_wal_keep_size=1GB"}, settings...)...)
}

func newWorldWith(t *testing.T, settings ...string) *world {
	t.Helper()
	w := &world{postgres: pgtest.Start(t, settings...), redis: redistest.Shared(t)}
	w.namespace = w.redis.Prefix(t)
	w.postgres.SQL(t, "CREATE TABLE products (id BIGINT PRIMARY KEY, name TEXT NOT NULL); INSERT INTO products SELECT n, 'old' FROM generate_series(1, 100) n")
	return w
}

// process is an instance of a service.
type process struct {
	client   *cache.Client
	pool     *pgxpool.Pool
	products *cache.Cache[int64, string]
}

func openProcess(url, redisAddr, namespace string) (p *process, err error) {
	p = new(process)
	if p.pool, err = pgxpool.New(context.Background(), url); err != nil {
		return nil, err
	}
	if p.client, err = cache.Open(newRedisClient(redisAddr), cache.Config{Namespace: namespace, ReadBudget: time.Second, WriteBudget: time.Second, Logger: slog.New(slog.DiscardHandler)}); err != nil {
		return nil, err
	}
	p.products, err = cache.New(p.client, "products", p.load, cache.Policy{TTL: time.Hour})
	return p, err
}

func (p *process) load(ctx context.Context, ids []int64) (map[int64]string, error) {
	rows, err := p.pool.Query(ctx, "SELECT id, name FROM products WHERE id = ANY($1)", ids)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	found := make(map[int64]string)
	for rows.Next() {
		var id int64
		var name string
		if err := rows.Scan(&id, &name); err != nil {
			return nil, err
		}
		found[id] = name
	}
	return found, rows.Err()
}

func (p *process) close() {
	p.client.Close()
	p.pool.Close()
}

func (w *world) process(t *testing.T) *process {
	t.Helper()
	p, err := openProcess(w.postgres.URL, w.redis.Addr(), w.namespace)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.close)
	feedtest.Eventually(t, "the bus is live", func() bool { return p.client.Bus().Live() })
	return p
}

// get returns a product's name, or "" if it does not exist.
func (p *process) get(t *testing.T, id int64) string {
	t.Helper()
	name, err := p.products.Get(t.Context(), id)
	if err != nil && !errors.Is(err, cache.ErrNotFound) {
		t.Fatal(err)
	}
	return name
}

func byID(r pgfeed.Row) (int64, error) { return r.Int64("id") }

func (w *world) feed(t *testing.T, log slog.Handler) *pgfeed.Feed {
	t.Helper()
	f, err := pgfeed.New(pgfeed.Config{ConnString: w.postgres.URL, Slot: "shop", Logger: slog.New(log)})
	if err != nil {
		t.Fatal(err)
	}
	return f
}

// withFeed returns a process with an active feed.
func (w *world) withFeed(t *testing.T) (p *process, f *pgfeed.Feed, stop func()) {
	t.Helper()
	p = w.process(t)
	f = w.feed(t, slog.DiscardHandler)
	pgfeed.Keys(f, "products", p.products, byID)
	stop = feedtest.Run(t, f)
	reads(t, f)
	return p, f, stop
}

func reads(t *testing.T, f *pgfeed.Feed) {
	t.Helper()
	feedtest.Eventually(t, "the feed reads", func() bool { return f.Stats().Active })
}

func (w *world) slot(t *testing.T, column string) int64 {
	t.Helper()
	n, err := strconv.ParseInt(w.postgres.SQL(t, fmt.Sprintf("SELECT (%s - '0/0')::bigint FROM pg_replication_slots WHERE slot_name = 'shop'", column)), 10, 64)
	if err != nil {
		t.Fatal(err)
	}
	return n
}
