package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"

	"github.com/go-nearside/nearside/cache"

	_ "github.com/jackc/pgx/v5/stdlib"

	// the driver "pgx"
	_ "modernc.org/sqlite"
)

// the driver "sqlite"

// Product is a row. Its version rises with each write.
type Product struct {
	ID      int64  `json:"id"`
	Name    string `json:"name"`
	Cents   int64  `json:"cents"`
	Version int64  `json:"version"`

	Category string `json:"category,omitempty"`
}

// store is the table of products, in PostgreSQL or SQLite.
type store struct {
	db      *sql.DB
	replica *sql.DB // may be nil
	side    *sql.DB // a separate connection for ping, so that a full pool does not look like an outage
}

// maxConnections is this instance's share of the database's capacity.
const maxConnections = 16

const schema = `CREATE TABLE IF NOT EXISTS product (
	id BIGINT PRIMARY KEY, name TEXT NOT NULL, cents BIGINT NOT NULL, version BIGINT NOT NULL, category TEXT NOT NULL DEFAULT '')`

// openStore opens PostgreSQL at url, or an embedded database with sample products if url is empty.
func openStore(ctx context.Context, url string) (*store, error) {
	driver := "pgx"
	if url == "" {
		driver, url = "sqlite", ":memory:"
	}
	db, err := sql.Open(driver, url)
	if err != nil {
		return nil, fmt.Errorf("DATABASE_URL: %w", err)
	}
	db.SetMaxOpenConns(maxConnections)
	db.SetMaxIdleConns(maxConnections)
	if driver == "sqlite" {
		db.SetMaxOpenConns(1) // each connection to :memory: is a separate database
	}
	s := &store{db: db, side: db}
	if driver == "pgx" {
		if s.side, err = sql.Open(driver, url); err != nil {
			db.Close()
			return nil, fmt.Errorf("DATABASE_URL: %w", err)
		}
		s.side.SetMaxOpenConns(1)
	}
	if err := s.createTable(ctx, driver == "pgx"); err != nil {
		s.close()
		return nil, fmt.Errorf("DATABASE_URL: %w", err)
	}
	for id := int64(1); driver == "sqlite" && id <= 20; id++ {
		p := Product{ID: id, Name: fmt.Sprintf("product %d", id), Cents: 100 * id, Category: []string{"tools", "toys"}[id%2]}
		if _, _, err := s.putProduct(ctx, p); err != nil {
			s.close()
			return nil, err
		}
	}
	return s, nil
}

// createTable creates the table if necessary. On PostgreSQL it takes a lock, because concurrent CREATE TABLE
// IF NOT EXISTS statements can fail.
func (s *store) createTable(ctx context.Context, postgres bool) error {
	tx, err := s.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback() // no effect after Commit
	if postgres {
		if _, err := tx.ExecContext(ctx, "SELECT pg_advisory_xact_lock(hashtext('shop: create table'))"); err != nil {
			return err
		}
	}
	if _, err := tx.ExecContext(ctx, schema); err != nil {
		return err
	}
	if postgres { // older tables lack the column, and the feed needs its old value
		if _, err := tx.ExecContext(ctx, "ALTER TABLE product ADD COLUMN IF NOT EXISTS category TEXT NOT NULL DEFAULT '', REPLICA IDENTITY FULL"); err != nil {
			return err
		}
	}
	return tx.Commit()
}

func (s *store) close() error { return errors.Join(s.side.Close(), s.db.Close()) }

// ping checks that the database is reachable.
func (s *store) ping(ctx context.Context) error { return s.side.PingContext(ctx) }

// findProducts reads products with one query. Missing ones are omitted.
func (s *store) findProducts(ctx context.Context, ids []int64) (map[int64]Product, error) {
	args := make([]any, len(ids))
	marks := make([]string, len(ids))
	for i, id := range ids {
		args[i], marks[i] = id, fmt.Sprintf("$%d", i+1)
	}
	rows, err := s.query(ctx, "WHERE id IN ("+strings.Join(marks, ", ")+")", args...)
	found := make(map[int64]Product, len(rows))
	for _, p := range rows {
		found[p.ID] = p
	}
	return found, err
}

const pageSize = 100

// listCategory reads the IDs on one page of a category.
func (s *store) listCategory(ctx context.Context, p page) (ids []int64, err error) {
	rows, err := s.reader(ctx).QueryContext(ctx, "SELECT id FROM product WHERE category = $1 ORDER BY id LIMIT $2 OFFSET $3", p.Category, pageSize, (p.Number-1)*pageSize)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	for rows.Next() {
		var id int64
		if err := rows.Scan(&id); err != nil {
			return nil, err
		}
		ids = append(ids, id)
	}
	return ids, rows.Err()
}

// reader returns the database for a loader.
func (s *store) reader(ctx context.Context) *sql.DB {
	db := s.db
	if s.replica != nil && !cache.RecentlyInvalidated(ctx) {
		db = s.replica
	}
	return db
}

func (s *store) query(ctx context.Context, which string, args ...any) (found []Product, err error) {
	rows, err := s.reader(ctx).QueryContext(ctx, "SELECT id, name, cents, version, category FROM product "+which, args...)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	for rows.Next() {
		var p Product
		if err := rows.Scan(&p.ID, &p.Name, &p.Cents, &p.Version, &p.Category); err != nil {
			return nil, err
		}
		found = append(found, p)
	}
	return found, rows.Err()
}

// putProduct commits a product with the next version and returns its previous category. The update
// applies only if that category is still current, so a concurrent move causes a retry.
func (s *store) putProduct(ctx context.Context, p Product) (written Product, oldCategory string, err error) {
	for {
		err = s.db.QueryRowContext(ctx, "SELECT coalesce((SELECT category FROM product WHERE id = $1), $2)", p.ID, p.Category).Scan(&oldCategory)
		if err == nil {
			err = s.db.QueryRowContext(ctx, `
				INSERT INTO product (id, name, cents, category, version) VALUES ($1, $2, $3, $4, 1)
				ON CONFLICT (id) DO UPDATE SET name = excluded.name, cents = excluded.cents, category = excluded.category, version = product.version + 1
				WHERE product.category = $5
				RETURNING version`, p.ID, p.Name, p.Cents, p.Category, oldCategory).Scan(&p.Version)
		}
		if !errors.Is(err, sql.ErrNoRows) {
			return p, oldCategory, err
		}
	}
}
