package pgfeed_test

import (
	"context"
	"flag"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/feedtest"
	"github.com/go-nearside/nearside/invalidation/feed"
	"github.com/go-nearside/nearside/invalidation/pgfeed"
)

const partitionedProducts = `DROP TABLE products; CREATE TABLE products (id BIGINT PRIMARY KEY, name TEXT) PARTITION BY LIST (id);
	CREATE TABLE p1 PARTITION OF products FOR VALUES IN (1); INSERT INTO products VALUES (1, 'old');`

// awaitCheckpoint waits until the slot has passed the current end of the WAL.
func (w *world) awaitCheckpoint(t *testing.T) {
	t.Helper()
	end := w.slot(t, "pg_current_wal_lsn()")
	feedtest.Eventually(t, "the slot advances", func() bool { return w.slot(t, "confirmed_flush_lsn") >= end })
}

func TestDDL_ChangesWithoutRowEvents(t *testing.T) {
	t.Parallel()
	const (
		insert = "INSERT INTO p VALUES (200, 'new');"
		create = "CREATE TABLE p PARTITION OF products FOR VALUES IN (200);" + insert
		attach = "ALTER TABLE products ATTACH PARTITION p FOR VALUES IN (200);"
		update = "UPDATE p SET name = 'newer';"
	)
	type step struct{ sql, want string } // want is the name of product 200; no SQL waits for a checkpoint
	for name, tc := range map[string]struct {
		schema string
		steps  []step
	}{
		"new partition dropped later":       {partitionedProducts, []step{{create, "new"}, {"", "new"}, {"DROP TABLE p", ""}}},
		"new partition dropped immediately": {partitionedProducts, []step{{create, "new"}, {"DROP TABLE p", ""}}},
		"new partition truncated":           {partitionedProducts, []step{{create, "new"}, {"TRUNCATE p", ""}}},
		"filled and attached, then reattached": {partitionedProducts, []step{
			{"CREATE TABLE p (LIKE products INCLUDING ALL);" + insert + attach, "new"}, {"", "new"},
			{"ALTER TABLE products DETACH PARTITION p;" + update + attach, "newer"},
		}},
		"inheritance child": {"", []step{
			{"CREATE TABLE p (PRIMARY KEY (id)) INHERITS (products);" + insert, "new"}, {"", "new"}, {update, "newer"}, {"ALTER TABLE p NO INHERIT products", ""},
		}},
		"enum label": {"CREATE TYPE label AS ENUM ('old'); ALTER TABLE products ALTER name TYPE label USING 'old'; INSERT INTO products VALUES (200, 'old')", []step{
			{"ALTER TYPE label RENAME VALUE 'old' TO 'new'", "new"},
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			w.postgres.SQL(t, tc.schema)
			p, f, _ := w.withFeed(t)
			awaitCaughtUp(t, f)
			p.get(t, 200)
			for _, step := range tc.steps {
				if w.postgres.SQL(t, step.sql); step.sql == "" {
					w.awaitCheckpoint(t)
				}
				p.awaitName(t, 200, step.want)
			}
		})
	}
}

func TestDDL_PendingDetach(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.postgres.SQL(t, partitionedProducts)
	p, f, _ := w.withFeed(t)
	awaitCaughtUp(t, f)
	p.awaitName(t, 1, "old")
	tx, err := p.pool.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = tx.Rollback(t.Context()) }()
	if _, err := tx.Exec(t.Context(), "SELECT FROM products"); err != nil {
		t.Fatal(err)
	}
	// The detach hides the partition from new queries, and then waits for tx.
	go func() { _, _ = p.pool.Exec(t.Context(), "ALTER TABLE products DETACH PARTITION p1 CONCURRENTLY") }()
	p.awaitName(t, 1, "")
}

func TestDDL_UnloggedPartitionIsReported(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.postgres.SQL(t, partitionedProducts+"CREATE UNLOGGED TABLE p PARTITION OF products DEFAULT")
	p, _, _ := w.withFeed(t)
	p.awaitFinding(t, "is unlogged or foreign")
}

func TestKeys_BySecondaryColumn(t *testing.T) {
	t.Parallel()
	const full = "ALTER TABLE products REPLICA IDENTITY FULL;"
	for name, tc := range map[string]struct {
		encoding, schema, change string
		precise                  bool
	}{
		"FULL on the root only":   {"UTF8", partitionedProducts + full, "name = 'other'", false},
		"FULL on every partition": {"UTF8", partitionedProducts + "ALTER TABLE p1 REPLICA IDENTITY FULL;", "name = NULL", true},
		"primary key changes too": {"UTF8", "", "id = 2, name = 'other'", false},
		"LATIN1":                  {"LATIN1", full, "name = 'other'", true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			w.postgres.SQL(t, "CREATE DATABASE shop TEMPLATE template0 ENCODING "+tc.encoding)
			w.postgres.URL = strings.Replace(w.postgres.URL, "/postgres?", "/shop?", 1)
			p := w.process(t)
			exec := func(sql string) {
				if _, err := p.pool.Exec(t.Context(), sql); err != nil {
					t.Fatal(err)
				}
			}
			exec("CREATE TABLE products (id BIGINT PRIMARY KEY, name TEXT); INSERT INTO products VALUES (1);" + tc.schema + "UPDATE products SET name = 'm' || chr(252) || 'ller'")
			byName, err := cache.New(p.client, "by name", func(context.Context, []string) (map[string]int, error) { return nil, nil }, cache.Policy{TTL: time.Hour})
			if err != nil {
				t.Fatal(err)
			}
			f := w.feed(t, slog.DiscardHandler)
			pgfeed.Keys(f, "products", byName, func(r pgfeed.Row) (string, error) {
				if name, ok := r.Lookup("name"); ok {
					return name, nil
				}
				return "", feed.ErrSkip
			})
			feedtest.Run(t, f)
			awaitCaughtUp(t, f)
			if err := byName.Set(t.Context(), "müller", 1); err != nil {
				t.Fatal(err)
			}
			whole := f.Stats().Whole
			exec("UPDATE products SET " + tc.change)
			feedtest.Eventually(t, "the old key is invalidated", func() bool {
				_, err := byName.Get(t.Context(), "müller")
				return err == cache.ErrNotFound
			})
			if precise := f.Stats().Whole == whole; precise != tc.precise {
				t.Errorf("invalidated by key: %v, want %v", precise, tc.precise)
			}
		})
	}
}

func TestRestore_FromDiskSnapshot(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	_, f, stop := w.withFeed(t)
	awaitCaughtUp(t, f)
	offline := func(script string) {
		stop()
		w.postgres.Stop(t)
		if out, err := exec.Command("sh", "-c", script, w.postgres.DataDir()).CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		w.postgres.StartAgain(t)
	}
	offline(`cp -a "$0" "$0.snapshot"`)
	p, _, stop := w.withFeed(t)
	w.postgres.SQL(t, "UPDATE products SET name = 'lost' WHERE id = 1")
	w.awaitCheckpoint(t)
	p.awaitName(t, 1, "lost")

	offline(`rm -r "$0" && mv "$0.snapshot" "$0"`)
	w.postgres.SQL(t, "CREATE TABLE other AS SELECT generate_series(1, 50000)") // the WAL passes its old end
	p, f, _ = w.withFeed(t)
	awaitCaughtUp(t, f)
	if name := p.get(t, 1); name != "old" {
		t.Errorf("after the restore, the product is %q", name)
	}
}

var seed = flag.Uint64("pgfeed.seed", 1, "seed of TestDDL_RandomStatementsConverge_Long")

// Every statement must succeed, and the cache must converge after each, across restarts of the feed.
func TestDDL_RandomStatementsConverge_Long(t *testing.T) {
	t.Parallel()
	// # is the ID of a product, which has its own child table, and @ is a new name.
	for name, kind := range map[string]struct{ schema, create, attach, detach string }{
		"partitions": {partitionedProducts, "CREATE TABLE p# PARTITION OF products FOR VALUES IN (#);",
			"ALTER TABLE products ATTACH PARTITION p# FOR VALUES IN (#);", "ALTER TABLE products DETACH PARTITION p#;"},
		"inheritance": {"TRUNCATE products", "CREATE TABLE p# (PRIMARY KEY (id)) INHERITS (products);",
			"ALTER TABLE p# INHERIT products;", "ALTER TABLE p# NO INHERIT products;"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			const upsert = "INSERT INTO p# VALUES (#, '@') ON CONFLICT (id) DO UPDATE SET name = '@';"
			statements := map[bool][]string{ // by whether the child exists
				false: {kind.create, kind.create + upsert, "CREATE TABLE p# (LIKE products INCLUDING ALL);" + upsert + kind.attach},
				true: {
					upsert, upsert, "UPDATE products SET name = '@'", "DELETE FROM products WHERE id = #", "TRUNCATE p#", "TRUNCATE products", "DROP TABLE p#", "DROP TABLE p#",
					kind.detach + upsert + kind.attach, "ALTER TABLE p# REPLICA IDENTITY FULL;" + upsert, "ALTER TABLE products ALTER name TYPE text USING '@'",
				},
			}
			w, random, ids := newWorld(t), rand.New(rand.NewPCG(*seed, 0)), []int64{2, 3, 4}
			w.postgres.SQL(t, kind.schema)
			p, f, stop := w.withFeed(t)
			awaitCaughtUp(t, f)
			for step := range 50 {
				id, restart := fmt.Sprint(ids[random.IntN(len(ids))]), random.IntN(8) == 0
				choices := statements[w.postgres.SQL(t, "SELECT to_regclass('p"+id+"')") != ""]
				statement := strings.NewReplacer("#", id, "@", fmt.Sprint("v", step)).Replace(choices[random.IntN(len(choices))])
				t.Logf("seed %d, restart %v: %s", *seed, restart, statement)
				if restart {
					stop()
				}
				w.postgres.SQL(t, statement)
				if restart {
					p, f, stop = w.withFeed(t)
					awaitCaughtUp(t, f)
				}
				want, err := p.load(t.Context(), ids)
				if err != nil {
					t.Fatal(err)
				}
				for _, id := range ids {
					if got := p.get(t, id); restart && got != want[id] {
						t.Fatalf("the feed has caught up, but product %d is %q, want %q", id, got, want[id])
					}
					p.awaitName(t, id, want[id])
				}
			}
		})
	}
}
