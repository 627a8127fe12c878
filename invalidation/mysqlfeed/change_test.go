package mysqlfeed_test

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/feedtest"
	"github.com/go-nearside/nearside/internal/dev/mysqltest"
	"github.com/go-nearside/nearside/invalidation/mysqlfeed"
)

// step is a change, and whether it should invalidate a whole cache.
type step struct {
	sql   string
	whole bool
}

// apply checks each step. NEW stands for a name that has not been used.
func (p *process) apply(t *testing.T, steps ...step) {
	t.Helper()
	for _, s := range steps {
		if whole := p.change(t, strings.ReplaceAll(s.sql, "NEW", fmt.Sprintf("'%d'", marks.Add(1)))); whole != s.whole {
			t.Errorf("%s: whole cache invalidated: %v", s.sql, whole)
		}
	}
}

func TestRows_AreInvalidatedByKey_Long(t *testing.T) {
	p := newWorld(t).withFeed(t)
	compress := flavor("SET binlog_transaction_compression = ON", "SET GLOBAL log_bin_compress = ON, GLOBAL log_bin_compress_min_len = 10")
	p.apply(t,
		step{sql: "UPDATE products SET name = NEW WHERE id = 1"},
		step{sql: "DELETE FROM products WHERE id = 2"},
		step{sql: "UPDATE products SET id = 2 WHERE id = 1"},
		step{sql: "INSERT INTO products VALUES (1, NEW)"},
		step{sql: "REPLACE INTO products VALUES (1, NEW)"},
		step{sql: "BEGIN; UPDATE products SET name = NEW; SAVEPOINT s; DELETE FROM products; ROLLBACK TO s; COMMIT"},
		step{sql: "FLUSH BINARY LOGS; UPDATE products SET name = NEW; FLUSH BINARY LOGS"},
		step{sql: compress + "; UPDATE products SET name = CONCAT(NEW, REPEAT('x', 80))"},
		step{sql: "SET GLOBAL binlog_checksum = NONE;" + compress + "; UPDATE products SET name = CONCAT(NEW, REPEAT('x', 80))"},
		step{sql: "SET GLOBAL binlog_checksum = CRC32; SET binlog_row_image = MINIMAL; UPDATE products SET name = NEW"},
		step{sql: "SET binlog_row_image = MINIMAL; DELETE FROM products WHERE id = 2; UPDATE products SET id = 2"},
		step{sql: "XA START 'x'; INSERT INTO products VALUES (1, NEW); XA END 'x'; XA COMMIT 'x' ONE PHASE"},
		step{sql: "XA START 'x'; UPDATE products SET name = NEW; XA END 'x'; XA PREPARE 'x'; XA ROLLBACK 'x'"},
		step{sql: "CREATE TABLE other (id INT PRIMARY KEY, shape GEOMETRY); CREATE TRIGGER t AFTER INSERT ON other FOR EACH ROW UPDATE products SET name = NEW"},
		step{sql: "INSERT INTO other VALUES (1, POINT(1, 2)); TRUNCATE other"},
		step{sql: "CREATE DATABASE archive; USE archive; CREATE TABLE products (id INT); INSERT INTO products VALUES (1); DROP DATABASE archive"},
		step{sql: "CREATE USER someone; GRANT SELECT ON shop.products TO someone; ANALYZE TABLE products; CREATE INDEX i ON products (name)"},
		step{sql: "CREATE TABLE IF NOT EXISTS products (id INT); CREATE TABLE similar LIKE products; CREATE DATABASE IF NOT EXISTS shop"},
		step{sql: "CREATE TABLE IF NOT EXISTS reviews (product BIGINT, FOREIGN KEY (product) REFERENCES products (id)); DROP TABLE reviews"},
		step{sql: "ALTER TABLE products ENGINE = MyISAM", whole: true},
		step{sql: "UPDATE products SET name = NEW"},
	)
	if found := p.findings(t); strings.Contains(found, "feed") {
		t.Errorf("Check = %s", found)
	}
}

func TestTags_RowMovesBetweenLists_Long(t *testing.T) {
	p := newWorld(t).process(t)
	counts, err := cache.New(p.client, "counts", cache.Single(func(ctx context.Context, name string) (n int, err error) {
		err = p.DB.QueryRowContext(ctx, "SELECT COUNT(*) FROM products WHERE name = ?", name).Scan(&n)
		return n, err
	}), cache.Policy{TTL: time.Hour}, cache.Hooks[string, int]{Tags: func(name string, _ int) []string { return []string{name} }})
	must(t, err)
	p.start(t, mysqlfeed.Config{}, func(f *mysqlfeed.Feed) {
		mysqlfeed.Tags(f, "products", p.client, func(r mysqlfeed.Row) ([]string, error) {
			name, err := r.Text("name")
			return []string{name}, err
		})
	})
	for _, tc := range []struct {
		step
		want map[string]int
	}{
		{step{sql: "UPDATE products SET name = 'new' WHERE id = 1"}, map[string]int{"old": 1, "new": 1}},
		{step{"SET binlog_row_image = MINIMAL; UPDATE products SET name = 'new' WHERE id = 2", true}, map[string]int{"old": 0, "new": 2}},
		{step{sql: "DELETE FROM products WHERE id = 1"}, map[string]int{"old": 0, "new": 1}},
	} {
		for name := range tc.want {
			feedtest.Eventually(t, "the list is cached", func() bool {
				_, loadErr := counts.Get(t.Context(), name)
				_, err := counts.GetCached(t.Context(), name)
				return loadErr == nil && err == nil
			})
		}
		p.apply(t, tc.step)
		if got, err := counts.GetMany(t.Context(), []string{"old", "new"}); err != nil || !maps.Equal(got, tc.want) {
			t.Errorf("%s: counts = %v, %v; want %v", tc.sql, got, err, tc.want)
		}
	}
}

func TestDDL_InvalidatesTheTable_Long(t *testing.T) {
	p := newWorld(t).withFeed(t)
	for _, sql := range []string{
		"ALTER TABLE products DROP name, ADD name VARCHAR(100) DEFAULT NEW FIRST",
		"CREATE TABLE copy LIKE products; INSERT INTO copy VALUES (NEW, 1); RENAME TABLE products TO former, copy TO products",
		"USE mysql; /* why */ TRUNCATE `shop`.`products`",
		"INSERT INTO products VALUES (NEW, 1); ALTER TABLE products PARTITION BY HASH (id) PARTITIONS 2",
		"/*!50100 ALTER TABLE products TRUNCATE PARTITION p1 */",
		"DELETE FROM former WHERE id = 2; ALTER TABLE former FORCE; ALTER TABLE products EXCHANGE PARTITION p1 WITH TABLE former",
	} {
		p.apply(t, step{sql, true})
	}
	p.apply(t, step{sql: "UPDATE products SET name = NEW"}, step{"DROP TABLE products", true})
	p.awaitFinding(t, "there is no table `shop`.`products`")
	p.apply(t, step{"CREATE TABLE products (id INT PRIMARY KEY, name TEXT); INSERT INTO products VALUES (1, NEW)", true})

	cached(t, p.products, 1)
	p.SQL(t, "DROP DATABASE shop; CREATE DATABASE shop; USE shop;"+schema)
	await(t, p.products, 1, "old")
}

func TestStatements_InvalidateAllTables_Long(t *testing.T) {
	p := newWorld(t, "--secure-file-priv=").withFeed(t)
	file := filepath.Join(t.TempDir(), "rows")
	must(t, os.WriteFile(file, []byte("1\tloaded\n"), 0o644))
	const statements = "SET binlog_format = STATEMENT;"
	p.apply(t,
		step{sql: "CREATE TABLE mysql.rds_heartbeat2 (id INT PRIMARY KEY, value INT);" + statements + "INSERT INTO mysql.rds_heartbeat2(id, value) VALUES (1, 2)"},
		step{statements + "UPDATE products SET name = NEW", true},
		step{sql: "CREATE TABLE other (id INT); CREATE TRIGGER t AFTER INSERT ON other FOR EACH ROW UPDATE products SET name = NEW"},
		step{statements + "INSERT INTO other VALUES (1)", true},
		step{statements + "LOAD DATA INFILE '" + file + "' REPLACE INTO TABLE products", true},
	)
	p.awaitFinding(t, "set binlog_format to ROW")

	p.apply(t, step{"SET GLOBAL binlog_row_metadata = MINIMAL; UPDATE products SET name = NEW", true})
	p.awaitFinding(t, "binlog_row_metadata is MINIMAL")
}

func TestPartialRows_InvalidateTheCachesThatNeedMore_Long(t *testing.T) {
	w := newWorld(t)
	w.SQL(t, `ALTER TABLE products ADD code INT DEFAULT 2, ADD doc JSON, ADD note TEXT; UPDATE products SET doc = JSON_OBJECT('a', 1, 'b', REPEAT('x', 200))`)
	p := w.process(t)
	byCode := p.cacheOf(t, "by code", "products")
	p.start(t, mysqlfeed.Config{}, func(f *mysqlfeed.Feed) {
		mysqlfeed.Keys(f, "products", byCode, func(r mysqlfeed.Row) (int64, error) {
			r.Lookup("doc")
			r.Lookup("note")
			return r.Int64("code")
		})
	})
	p.apply(t,
		step{sql: "UPDATE products SET name = NEW"},
		step{"SET binlog_row_image = MINIMAL; UPDATE products SET code = 3", true},
		step{"SET binlog_row_image = MINIMAL; INSERT INTO products (id) VALUES (3)", true},
		step{"SET binlog_row_image = NOBLOB; UPDATE products SET name = NEW", true},
	)
	if !mysqltest.MariaDB() {
		p.apply(t, step{"SET binlog_row_value_options = PARTIAL_JSON; UPDATE products SET doc = JSON_SET(doc, '$.a', 2)", true})
	}
	p.awaitFinding(t, "set binlog_row_image to FULL")
}

// Converting the value would exceed the packet limit, and close the connection at every attempt.
func TestHugeValue_InvalidatesTheCache_Long(t *testing.T) {
	w := newWorld(t, "--max-allowed-packet=1M")
	w.SQL(t, "ALTER TABLE products ADD note LONGTEXT CHARSET latin1")
	p := w.process(t)
	p.start(t, mysqlfeed.Config{}, func(f *mysqlfeed.Feed) {
		mysqlfeed.Tags(f, "products", p.client, func(r mysqlfeed.Row) ([]string, error) {
			r.Lookup("note")
			return nil, nil
		})
	})
	p.apply(t, step{"UPDATE products SET name = NEW, note = REPEAT(_latin1 X'fc', 600000)", true})
}

func TestCascades_AreCovered_Long(t *testing.T) {
	w := newWorld(t)
	w.SQL(t, "CREATE DATABASE world; CREATE TABLE world.`the\nregions` (id INT PRIMARY KEY, note INT); INSERT INTO world.`the\nregions` VALUES (1, 0), (2, 0);"+`
		CREATE TABLE owners (id INT PRIMARY KEY); INSERT INTO owners VALUES (1);
		CREATE TABLE shops (name VARCHAR(100) PRIMARY KEY, region INT, owner INT, note INT, FOREIGN KEY (owner) REFERENCES owners (id) ON DELETE SET NULL);
		INSERT INTO shops VALUES ('old', 1, 1, 0), ('other', 2, 1, 0); UPDATE products SET name = 'other' WHERE id = 2`)
	p := w.withFeed(t)
	unlogged := len(w.column(t, "SHOW VARIABLES LIKE 'innodb_native_foreign_keys'")) == 0
	p.apply(t,
		step{"ALTER TABLE products ADD FOREIGN KEY (name) REFERENCES shops (name) ON DELETE CASCADE ON UPDATE CASCADE", true},
		step{"ALTER TABLE shops ADD FOREIGN KEY (region) REFERENCES world.`the\nregions` (id) ON DELETE CASCADE ON UPDATE CASCADE", true},
		step{sql: "UPDATE shops SET note = 1; INSERT INTO shops (name) VALUES ('third'); DELETE FROM owners; UPDATE world.`the\nregions` SET id = 3 WHERE id = 1"},
		step{"UPDATE shops SET name = NEW WHERE region = 3", unlogged},
		step{"DELETE FROM world.`the\nregions` WHERE id = 2", unlogged},
	)
	if unlogged {
		p.awaitFinding(t, "may have cascaded")
	}

	// The foreign key no longer exists when the feed reads the delete.
	cached(t, p.products, 1)
	p.stop()
	w.SQL(t, "DELETE FROM world.`the\nregions`; ALTER TABLE shops DROP FOREIGN KEY shops_ibfk_2")
	p.start(t, mysqlfeed.Config{}).checkCurrent(t, "the restart", 1)
}

func TestUnloggedDDL_IsFoundByRereadingTheDefinitions_Long(t *testing.T) {
	w := newWorld(t)
	w.SQL(t, "CREATE TABLE parents (id BIGINT PRIMARY KEY); INSERT INTO parents VALUES (1), (2); ALTER TABLE marks MODIFY id BIGINT AUTO_INCREMENT")
	p := w.withFeed(t)
	p.sync(t) // changes the next value of AUTO_INCREMENT, which does not count
	cached(t, p.products, 1)
	before := p.feed.Stats().Whole
	w.SQL(t, "SET sql_log_bin = 0; UPDATE products SET name = 'new'; ALTER TABLE products ADD FOREIGN KEY (id) REFERENCES parents (id) ON DELETE CASCADE")
	await(t, p.products, 1, "new")
	if n := p.feed.Stats().Whole - before; n != 1 {
		t.Errorf("%d caches were invalidated, want 1", n)
	}
	p.change(t, "DELETE FROM parents WHERE id = 2")
}

func TestColumnNames_MatchWithoutCase_Long(t *testing.T) {
	p := newWorld(t).process(t)
	column := new(atomic.Value)
	p.start(t, mysqlfeed.Config{}, func(f *mysqlfeed.Feed) {
		mysqlfeed.Tags(f, "products", p.client, func(r mysqlfeed.Row) ([]string, error) {
			if _, ok := r.Lookup(column.Load().(string)); !ok {
				return nil, nil
			}
			_, err := r.Int64("Id")
			return []string{"found"}, err
		})
	})
	column.Store("NAME")
	p.apply(t, step{sql: "UPDATE products SET name = NEW"})
	column.Store("title")
	p.apply(t, step{"UPDATE products SET name = NEW", true})
	p.awaitFinding(t, `there is no column "title"`)
}
