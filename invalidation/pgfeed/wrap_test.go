package pgfeed_test

import (
	"context"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/go-nearside/nearside/cache/tables"
	"github.com/go-nearside/nearside/internal/dev/feedtest"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/dev/tablestest"
	"github.com/go-nearside/nearside/invalidation/feed"
)

func (p *process) newSet(t *testing.T) *tables.Set {
	set, err := tables.New(p.client)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { set.Close() })
	return set
}

func (w *world) startSet(t *testing.T, set *tables.Set) {
	t.Helper()
	if err := set.Start(t.Context(), w.feed(t, slog.DiscardHandler)); err != nil {
		t.Fatal(err)
	}
}

// selecting returns a function that selects one text, and counts its queries.
func selecting[K any](pool *pgxpool.Pool, queries *atomic.Int64, query string) func(K) (string, error) {
	return func(key K) (text string, err error) {
		queries.Add(1)
		err = pool.QueryRow(context.Background(), query, key).Scan(&text)
		return text, err
	}
}

func awaitHit(t *testing.T, queries *atomic.Int64, call func()) {
	t.Helper()
	feedtest.Eventually(t, "the result is cached", func() bool {
		before := queries.Load()
		call()
		return queries.Load() == before
	})
}

func (w *world) write(t *testing.T, set *tables.Set, statement string) {
	t.Helper()
	w.postgres.SQL(t, statement)
	if err := set.Sync(t.Context()); err != nil {
		t.Fatal(err)
	}
}

type printed int

func (printed) String() string { return "sent" }

type textValued int

func (textValued) TextValue() (pgtype.Text, error) {
	return pgtype.Text{String: "sent", Valid: true}, nil
}

type printedText string

func (printedText) String() string { return "sent" }

func followsRows[K any](t *testing.T, w *world, key K, columnType, stored string, reported bool) {
	t.Run(columnType, func(t *testing.T) {
		w.postgres.SQL(t, "DROP TABLE IF EXISTS t; CREATE TABLE t (c "+columnType+" PRIMARY KEY)")
		p := w.process(t)
		set := p.newSet(t)
		var queries atomic.Int64
		count := tablestest.Reading(set, tables.Wrap(set, "count", selecting[K](p.pool, &queries, "SELECT count(*)::text FROM t WHERE c = $1"), tables.Key("t", "c")))
		w.startSet(t, set)
		awaitHit(t, &queries, func() { _, _ = count(key) })
		w.write(t, set, "INSERT INTO t VALUES ('"+stored+"')")
		if got, err := count(key); got != "1" {
			t.Errorf("got %s, %v", got, err)
		}
		if found := findingsOf(t.Context(), p.client); strings.Contains(found, "may be spelled differently") != reported {
			t.Errorf("got %s", found)
		}
	})
}

// pgx sends the label of such a key, and the entry had the tag of its number.
func TestWrap_ComparesEachKeyWithTheTypeOfItsColumn(t *testing.T) {
	w := newWorld(t)
	w.postgres.SQL(t, "CREATE TYPE state AS ENUM ('sent'); CREATE DOMAIN ref AS BIGINT")
	followsRows(t, w, printed(1), "text", "sent", true)
	followsRows(t, w, textValued(1), "state", "sent", true)
	followsRows(t, w, printedText("s"), "varchar", "s", false)
	followsRows(t, w, printed(1), "int", "1", false)
	followsRows(t, w, 1, "ref", "1", false)
}

func TestWrap_TruncateKeepsTheResultsOfOtherTables(t *testing.T) {
	w := newWorld(t)
	w.postgres.SQL(t, "CREATE TABLE logs (id BIGINT PRIMARY KEY); INSERT INTO logs VALUES (1)")
	p := w.process(t)
	set := p.newSet(t)
	var queries, counts atomic.Int64
	name := tablestest.Reading(set, tables.Wrap(set, "name", selecting[int64](p.pool, &queries, "SELECT name FROM products WHERE id = $1"), tables.Key("products", "id"), tables.AllowStale()))
	count := tablestest.Reading(set, tables.Wrap(set, "count", selecting[int64](p.pool, &counts, "SELECT count(*)::text FROM logs WHERE id = $1"), tables.Key("logs", "id")))
	w.startSet(t, set)
	awaitHit(t, &counts, func() { _, _ = count(1) })
	awaitHit(t, &queries, func() { _, _ = name(1) })

	before := queries.Load()
	w.write(t, set, "TRUNCATE logs")
	got, _ := count(1)
	_, _ = name(1)
	if got != "0" || queries.Load() != before {
		t.Errorf("got %s rows, and %d queries of another table", got, queries.Load()-before)
	}
}

func TestWrap_SharesResultsOnlyWithinADatabase(t *testing.T) {
	first, second := newWorld(t), newWorld(t)
	second.namespace = first.namespace
	second.postgres.SQL(t, "UPDATE products SET name = 'other'")
	var queries atomic.Int64
	var instances []func(int64) (string, error)
	for _, w := range []*world{first, first, second} {
		p := w.process(t)
		set := p.newSet(t)
		name := tablestest.Reading(set, tables.Wrap(set, "name", selecting[int64](p.pool, &queries, "SELECT name FROM products WHERE id = $1"), tables.Key("products", "id"), tables.Shared()))
		w.startSet(t, set)
		awaitHit(t, &queries, func() { _, _ = name(100) })
		instances = append(instances, name)
	}

	awaitHit(t, &queries, func() { _, _ = instances[0](1) })
	before := queries.Load()
	for i, want := range []string{"old", "old", "other"} {
		if got, err := instances[i](1); got != want {
			t.Errorf("instance %d: got %q, %v", i, got, err)
		}
	}
	if n := queries.Load() - before; n != 1 {
		t.Errorf("%d queries", n)
	}
}

func TestCheck_NamesTheAlternativesOfAnUnqualifiedTable(t *testing.T) {
	w := newWorld(t)
	w.postgres.SQL(t, `CREATE SCHEMA app; CREATE SCHEMA "Old"; CREATE TABLE app.products (id INT PRIMARY KEY); CREATE VIEW "Old".products AS SELECT 1;
		CREATE TABLE columns (id INT PRIMARY KEY); CREATE TABLE "a.b" (id INT PRIMARY KEY); CREATE TABLE app."a.b" (id INT PRIMARY KEY)`)
	var log redistest.Log
	p := w.process(t)
	f := w.feed(t, slog.NewTextHandler(&log, nil))
	for _, table := range []string{"products", "app.products", "columns", `"a.b"`, `"app"."a.b"`} {
		feed.Keys(f, table, p.products, byID)
	}
	feedtest.Run(t, f)
	const ambiguous = "exists in several schemas"
	feedtest.Eventually(t, "the names are logged", func() bool { return log.Count(ambiguous) == 2 })
	found := findingsOf(t.Context(), p.client)
	if strings.Count(found, ambiguous) != 2 || !strings.Contains(found, `follows public.products`) || !strings.Contains(found, `"Old".products, app.products`) {
		t.Errorf("got %s", found)
	}
}

func TestCheck_WarnsOfFullIdentityForLargeValues(t *testing.T) {
	w := newWorld(t)
	w.postgres.SQL(t, `CREATE TABLE files (id BIGINT PRIMARY KEY, owner BIGINT NOT NULL, name TEXT, data TEXT);
		INSERT INTO files SELECT 1, 1, 'a', string_agg(md5(n::text), '') FROM generate_series(1, 100000) n; ALTER TABLE products REPLICA IDENTITY FULL`)
	p, f := w.withOptions(t, "files", feed.Options{Keys: []string{"owner"}})
	feed.Keys(f, "products", p.products, byID)
	feedtest.Run(t, f)
	reports := func(text string) bool { return strings.Contains(findingsOf(t.Context(), p.client), text) }
	feedtest.Eventually(t, "an index is advised", func() bool { return reports("REPLICA IDENTITY FULL would write them to the WAL") })

	w.postgres.SQL(t, "ALTER TABLE files REPLICA IDENTITY FULL")
	feedtest.Eventually(t, "the identity is reported", func() bool { return reports(`"files" has large values and REPLICA IDENTITY FULL`) })

	w.postgres.SQL(t, "CREATE UNIQUE INDEX files_identity ON files (id, owner); ALTER TABLE files REPLICA IDENTITY USING INDEX files_identity")
	feedtest.Eventually(t, "the advice has resolved it", func() bool { return !reports("REPLICA IDENTITY") })
	before := w.postgres.SQL(t, "SELECT pg_current_wal_insert_lsn()")
	w.postgres.SQL(t, "UPDATE files SET owner = 2")
	if small := w.postgres.SQL(t, "SELECT pg_current_wal_insert_lsn() - '"+before+"' < 100000"); small != "t" {
		t.Error("the update has logged the large value")
	}
}
