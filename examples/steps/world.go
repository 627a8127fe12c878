package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"
	_ "modernc.org/sqlite"
)

// Product is a row. Its version rises with each write.
type Product struct{ ID, Cents, Version int64 }

// queryTime is the simulated network latency of a query.
const queryTime = 2 * time.Millisecond

var quiet = slog.New(slog.DiscardHandler) // the printed table is the only output

// world is the database and the Redis of one step.
type world struct {
	db      *sql.DB
	server  *miniredis.Miniredis
	queries atomic.Int64
	missing atomic.Int64 // the queries for products that do not exist
	stale   atomic.Int64
	dead    atomic.Bool // the database is down
	work    sync.WaitGroup

	mu      sync.Mutex
	clients []*redis.Client // guarded by mu
}

func newWorld(ctx context.Context) (*world, error) {
	db, err := sql.Open("sqlite", ":memory:")
	if err != nil {
		return nil, err
	}
	db.SetMaxOpenConns(1) // each connection to :memory: is a separate database
	_, err = db.ExecContext(ctx, fmt.Sprintf(`
		CREATE TABLE product (id INTEGER PRIMARY KEY, cents INTEGER NOT NULL, version INTEGER NOT NULL);
		WITH RECURSIVE n(id) AS (SELECT 1 UNION ALL SELECT id + 1 FROM n WHERE id < %d)
		INSERT INTO product SELECT id, id * 100, 0 FROM n`, products))
	if err != nil {
		return nil, errors.Join(err, db.Close())
	}
	server, err := miniredis.Run()
	if err != nil {
		return nil, errors.Join(err, db.Close())
	}
	server.ClockTTL(true)
	return &world{db: db, server: server}, nil
}

func (w *world) close() error {
	w.work.Wait()
	w.mu.Lock()
	defer w.mu.Unlock()
	err := w.db.Close()
	for _, rdb := range w.clients {
		err = errors.Join(err, rdb.Close())
	}
	w.server.Close()
	return err
}

// redis returns a new client for one instance.
func (w *world) redis() *redis.Client {
	rdb := redis.NewClient(&redis.Options{Addr: w.server.Addr(), DialerRetries: 1})
	w.mu.Lock()
	defer w.mu.Unlock()
	w.clients = append(w.clients, rdb)
	return rdb
}

func (w *world) killRedis() { w.server.Close() }

func (w *world) killDatabase() { w.dead.Store(true) }

var errDead = errors.New("the database is dead")

// load reads rows by one query.
func (w *world) load(ctx context.Context, ids []int64) (map[int64]Product, error) {
	w.queries.Add(1)
	if ids[0] > products {
		w.missing.Add(1)
	}
	time.Sleep(queryTime)
	if w.dead.Load() {
		return nil, errDead
	}
	args := make([]any, len(ids))
	for i, id := range ids {
		args[i] = id
	}
	rows, err := w.db.QueryContext(ctx, "SELECT id, cents, version FROM product WHERE id IN (?"+strings.Repeat(",?", len(ids)-1)+")", args...)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	found := make(map[int64]Product, len(ids))
	for rows.Next() {
		var p Product
		if err := rows.Scan(&p.ID, &p.Cents, &p.Version); err != nil {
			return nil, err
		}
		found[p.ID] = p
	}
	return found, rows.Err()
}

// raisePrice commits a new price.
func (w *world) raisePrice(ctx context.Context, id int64) error {
	time.Sleep(queryTime)
	if w.dead.Load() {
		return errDead
	}
	_, err := w.db.ExecContext(ctx, "UPDATE product SET cents = cents + 1, version = version + 1 WHERE id = ?", id)
	return err
}
