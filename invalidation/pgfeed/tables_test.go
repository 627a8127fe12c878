package pgfeed_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"regexp"
	"strings"
	"testing"

	_ "github.com/jackc/pgx/v5/stdlib"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/feedtest"
	"github.com/go-nearside/nearside/internal/dev/tablestest"
	"github.com/go-nearside/nearside/invalidation/feed"
)

func TestWrap_AgreesWithTheOriginalsUnderFaults(t *testing.T) {
	w := newWorld(t)
	w.postgres.SQL(t, strings.Join(tablestest.Schema, ";")+"; ALTER TABLE users REPLICA IDENTITY FULL; ALTER TABLE orders REPLICA IDENTITY FULL")
	db, err := sql.Open("pgx", w.postgres.URL)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	tablestest.Compare(t, db, func() *feed.Feed { return w.feed(t, slog.DiscardHandler) })
}

// withOptions returns a process whose feed has one rule for its products, and is not running yet.
func (w *world) withOptions(t *testing.T, table string, options feed.Options) (*process, *feed.Feed) {
	p := w.process(t)
	f := w.feed(t, slog.DiscardHandler)
	feed.KeysWith(f, table, p.products, byID, options)
	return p, f
}

func synced(t *testing.T, f *feed.Feed) {
	t.Helper()
	feedtest.Eventually(t, "the feed has caught up", func() bool { return f.Sync(t.Context()) == nil })
}

func TestOptions_SkipOnlyUpdatesThatAreKnownNotToMatter(t *testing.T) {
	const (
		table       = "CREATE TABLE t (id BIGINT PRIMARY KEY, name TEXT NOT NULL, seen INT, body TEXT);"
		partitioned = "CREATE TABLE t (id BIGINT PRIMARY KEY, name TEXT NOT NULL, seen INT, body TEXT) PARTITION BY RANGE (id); CREATE TABLE part PARTITION OF t DEFAULT;"
		full        = "ALTER TABLE t REPLICA IDENTITY FULL;"
		index       = "CREATE UNIQUE INDEX i ON t (id, name); ALTER TABLE t REPLICA IDENTITY USING INDEX i;"
		row         = "INSERT INTO t SELECT 1, 'a', NULL, string_agg(md5(n::text), '') FROM generate_series(1, 1000) n"
	)
	onlyName := feed.Options{Columns: []string{"name"}}
	notSeen := feed.Options{Ignore: []string{"seen"}}
	w := newWorld(t)
	for name, test := range map[string]struct {
		schema  string
		options feed.Options
		updates map[string]bool // whether each invalidates
	}{
		"full identity":    {table + full, notSeen, map[string]bool{"seen = 1": false, "name = name": false, "name = 'b'": true, "body = md5(random()::text)": true}},
		"NULL and empty":   {table + full, onlyName, map[string]bool{"body = NULL": false, "name = ''": true}},
		"default identity": {table, onlyName, map[string]bool{"seen = 1": true}},
		"index identity":   {table + index, onlyName, map[string]bool{"seen = 1": false, "name = 'b'": true}},
		"beyond the index": {table + index, feed.Options{Columns: []string{"seen"}}, map[string]bool{"name = 'b'": true}},
		"partition":        {partitioned + "ALTER TABLE part REPLICA IDENTITY FULL;", notSeen, map[string]bool{"seen = 1": false, "name = 'b'": true}},
		"full root only":   {partitioned + full, onlyName, map[string]bool{"seen = 1": true}},
	} {
		t.Run(name, func(t *testing.T) {
			w.postgres.SQL(t, "DROP TABLE IF EXISTS t;"+test.schema+row)
			p, f := w.withOptions(t, "t", test.options)
			feedtest.Run(t, f)
			synced(t, f)
			for update, want := range test.updates {
				before := p.products.Stats().Invalidated
				w.postgres.SQL(t, "UPDATE t SET "+update)
				synced(t, f)
				if got := p.products.Stats().Invalidated > before; got != want {
					t.Errorf("SET %s: invalidated = %t", update, got)
				}
			}
		})
	}
}

func TestOptions_AreCheckedAgainstTheCatalog(t *testing.T) {
	w := newWorld(t)
	w.postgres.SQL(t, `CREATE DOMAIN ref AS UUID; CREATE TYPE state AS ENUM ('new'); CREATE TABLE t (id BIGINT PRIMARY KEY, at TIMESTAMPTZ,
		price NUMERIC(9, 2), twice BIGINT GENERATED ALWAYS AS (2 * id) STORED, r ref, s state, n NUMERIC(20), c CHAR(3))`)
	for want, options := range map[string]feed.Options{
		`has no column "ID"`:                    {Keys: []string{"ID"}},
		`has no column "prize"`:                 {Columns: []string{"prize"}},
		`has no column "seen"`:                  {Ignore: []string{"seen"}},
		"has the type timestamp with time zone": {Keys: []string{"at"}},
		"has the type numeric(9,2)":             {Keys: []string{"price"}},
		"twice of t is generated":               {Columns: []string{"twice"}},
	} {
		_, f := w.withOptions(t, "t", options)
		if err := f.Run(t.Context()); !errors.Is(err, feed.ErrSetup) || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: got %v, want %q", options, err, want)
		}
	}
	_, f := w.withOptions(t, "t", feed.Options{Keys: []string{"id", "r", "s", "n", "c"}, Ignore: []string{"twice"}})
	feedtest.Run(t, f)
	synced(t, f)
}

func TestOptions_MissingIdentityIsReportedWithItsSQL(t *testing.T) {
	w := newWorld(t)
	w.postgres.SQL(t, `CREATE TABLE "T" (id BIGINT PRIMARY KEY, owner BIGINT) PARTITION BY HASH (id);
		CREATE TABLE a PARTITION OF "T" FOR VALUES WITH (MODULUS 2, REMAINDER 0); CREATE TABLE b PARTITION OF "T" FOR VALUES WITH (MODULUS 2, REMAINDER 1)`)
	p, f := w.withOptions(t, `"T"`, feed.Options{Keys: []string{"id", "owner"}})
	feedtest.Run(t, f)
	advice := func() string {
		found := regexp.MustCompile(`old values of owner in "T": [^:]*: run ([^\n]*)`).FindStringSubmatch(findingsOf(t.Context(), p.client))
		return append(found, "", "")[1]
	}
	feedtest.Eventually(t, "the identity is reported", func() bool { return advice() != "" })
	w.postgres.SQL(t, advice())
	feedtest.Eventually(t, "the SQL has resolved it", func() bool { return advice() == "" })
}

func findingsOf(ctx context.Context, client *cache.Client) (text string) {
	for _, finding := range client.Check(ctx) {
		text += fmt.Sprintln(finding)
	}
	return text
}

// The old release's reader consumed the changes that only the new release cares about.
func TestOptions_NarrowerReaderDoesNotStandInForAWiderRule(t *testing.T) {
	w := newWorld(t)
	w.postgres.SQL(t, "ALTER TABLE products REPLICA IDENTITY FULL")
	_, narrow := w.withOptions(t, "products", feed.Options{Ignore: []string{"name"}})
	stop := feedtest.Run(t, narrow)
	synced(t, narrow)

	p, wide := w.withOptions(t, "products", feed.Options{Columns: []string{"name"}})
	feedtest.Run(t, wide)
	p.get(t, 1)
	w.postgres.SQL(t, "UPDATE products SET name = 'new'")
	synced(t, narrow)
	feedtest.Eventually(t, "the reader is reported", func() bool {
		return strings.Contains(findingsOf(t.Context(), p.client), "another program reads the slot")
	})
	if wide.Stats().Current {
		t.Error("the feed counts as current")
	}

	stop()
	synced(t, wide)
	if name, err := p.products.Get(cache.Consistent(t.Context()), 1); name != "new" {
		t.Errorf("got %q, %v", name, err)
	}
}
