package main

import (
	"context"
	"database/sql"
	"errors"
	"io"
	"log/slog"
	"strconv"
	"sync"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib" // the driver "pgx"
	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/invalidation/streamfeed"
)

// A trigger fills the outbox, so that it also covers manual changes.
const schema = `
	CREATE TABLE product (id BIGINT PRIMARY KEY, version BIGINT NOT NULL);
	INSERT INTO product SELECT n, 1 FROM generate_series(0, 99) n;
	CREATE TABLE outbox (n BIGSERIAL PRIMARY KEY, product_id BIGINT NOT NULL);
	CREATE FUNCTION note_product() RETURNS TRIGGER LANGUAGE plpgsql AS $$ BEGIN INSERT INTO outbox (product_id) VALUES (NEW.id); RETURN NULL; END $$;
	CREATE TRIGGER noted AFTER INSERT OR UPDATE ON product FOR EACH ROW EXECUTE FUNCTION note_product()`

const (
	stream = "changes"
	tick   = 100 * time.Microsecond // the polling interval
)

// world is a database, two instances that cache one of its tables, and the job that moves the outbox to the
// stream.
type world struct {
	db      *sql.DB
	rdb     *redis.Client
	clients [2]*cache.Client
	ways    []*way

	cancel context.CancelFunc
	job    sync.WaitGroup
}

func openWorld(ctx context.Context, redisAddr, url string) (*world, error) {
	w := &world{rdb: redis.NewClient(&redis.Options{Addr: redisAddr})}
	var err error
	if w.db, err = sql.Open("pgx", url); err != nil {
		return nil, err
	}
	if _, err := w.db.ExecContext(ctx, schema); err != nil {
		return nil, err
	}
	w.ways = []*way{{name: "messages"}, {name: "a stream"}, {name: "PostgreSQL WAL"}}
	for _, way := range w.ways {
		way.leave = func() {}
	}
	for i := range w.clients {
		if w.clients[i], err = cache.Open(w.rdb, cache.Config{Logger: slog.New(slog.NewTextHandler(io.Discard, nil))}); err != nil {
			return nil, err
		}
		for _, way := range w.ways {
			if way.caches[i], err = cache.New(w.clients[i], way.name, w.load, cache.Policy{TTL: time.Hour}); err != nil {
				return nil, err
			}
		}
	}
	w.ways[0].start = byMessages(w.rdb, w.ways[0].caches[0])
	w.ways[1].start = byStream(w.rdb, w.ways[1].caches[0])
	w.ways[2].start = byLog(url, w.ways[2].caches[0])
	ctx, w.cancel = context.WithCancel(ctx)
	w.job.Go(func() {
		for w.moveOutbox(ctx) == nil && pause(ctx, time.Millisecond) == nil {
		}
	})
	return w, nil
}

func (w *world) close() error {
	for _, way := range w.ways {
		way.leave()
	}
	w.cancel()
	w.job.Wait()
	return errors.Join(w.clients[0].Close(), w.clients[1].Close(), w.rdb.Close(), w.db.Close())
}

// load is the loader.
func (w *world) load(ctx context.Context, ids []int64) (map[int64]int64, error) {
	rows, err := w.db.QueryContext(ctx, "SELECT id, version FROM product WHERE id = ANY($1)", ids)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	found := make(map[int64]int64)
	for rows.Next() {
		var id, version int64
		if err := rows.Scan(&id, &version); err != nil {
			return nil, err
		}
		found[id] = version
	}
	return found, rows.Err()
}

// moveOutbox moves pending changes to the stream. If it is interrupted, they are sent again.
func (w *world) moveOutbox(ctx context.Context) error {
	tx, err := w.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback() // no effect after Commit
	rows, err := tx.QueryContext(ctx, "DELETE FROM outbox RETURNING product_id")
	if err != nil {
		return err
	}
	defer rows.Close()
	var changes []streamfeed.Change
	for rows.Next() {
		var id string
		if err := rows.Scan(&id); err != nil {
			return err
		}
		changes = append(changes, streamfeed.Change{Table: "product", Row: map[string]string{"id": id}})
	}
	if err := errors.Join(rows.Err(), streamfeed.Add(ctx, w.rdb, stream, 0, changes...)); err != nil {
		return err
	}
	return tx.Commit()
}

// change updates a product and publishes its ID.
func (w *world) change(ctx context.Context, id int64) (version int64, err error) {
	if err := w.db.QueryRowContext(ctx, "UPDATE product SET version = version + 1 WHERE id = $1 RETURNING version", id).Scan(&version); err != nil {
		return 0, err
	}
	return version, w.rdb.Publish(ctx, channel, strconv.FormatInt(id, 10)).Err()
}

func (w *world) changeAll(ctx context.Context) error {
	for id := range int64(products) {
		if _, err := w.change(ctx, id); err != nil {
			return err
		}
	}
	return nil
}

// timeChange updates a cached product, and measures the time until both instances serve the new row.
func (w *world) timeChange(ctx context.Context, by *way, id int64) (time.Duration, error) {
	for _, c := range by.caches {
		if _, err := c.Get(ctx, id); err != nil {
			return 0, err
		}
	}
	version, err := w.change(ctx, id)
	if err != nil {
		return 0, err
	}
	committed := time.Now()
	for _, c := range by.caches {
		for {
			got, err := c.Get(ctx, id)
			if err != nil {
				return 0, err
			}
			if got == version {
				break
			}
			if err := pause(ctx, tick); err != nil {
				return 0, err
			}
		}
	}
	return time.Since(committed), nil
}

// fillCaches loads all products in both instances.
func (w *world) fillCaches(ctx context.Context) error {
	for _, way := range w.ways {
		if _, err := w.old(ctx, way); err != nil {
			return err
		}
	}
	return nil
}

// old counts the products that an instance serves stale.
func (w *world) old(ctx context.Context, by *way) (old int, err error) {
	ids := make([]int64, products)
	for i := range ids {
		ids[i] = int64(i)
	}
	now, err := w.load(ctx, ids)
	if err != nil {
		return 0, err
	}
	var served [2]map[int64]int64
	for i, c := range by.caches {
		if served[i], err = c.GetMany(ctx, ids); err != nil {
			return 0, err
		}
	}
	for id, version := range now {
		if served[0][id] != version || served[1][id] != version {
			old++
		}
	}
	return old, nil
}
