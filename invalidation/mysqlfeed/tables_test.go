package mysqlfeed_test

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/tables"
	"github.com/go-nearside/nearside/internal/dev/feedtest"
	"github.com/go-nearside/nearside/internal/dev/mysqltest"
	"github.com/go-nearside/nearside/internal/dev/tablestest"
	"github.com/go-nearside/nearside/invalidation/feed"
	"github.com/go-nearside/nearside/invalidation/mysqlfeed"
)

func TestWrap_AgreesWithTheOriginalsUnderFaults(t *testing.T) {
	w := newWorld(t)
	w.SQL(t, strings.Join(tablestest.Schema, ";"))
	p := w.process(t)
	tablestest.Compare(t, w.DB, func() *feed.Feed { return p.newFeed(t, mysqlfeed.Config{}) })
}

func synced(t *testing.T, f *feed.Feed) {
	t.Helper()
	feedtest.Eventually(t, "the feed has caught up", func() bool { return f.Sync(t.Context()) == nil })
}

func TestOptions_SkipOnlyUpdatesThatAreKnownNotToMatter(t *testing.T) {
	w := newWorld(t)
	w.SQL(t, `CREATE TABLE t (id BIGINT PRIMARY KEY, Name VARCHAR(10), seen TIMESTAMP NULL, ratio FLOAT, doc JSON);
		INSERT INTO t VALUES (1, 'a', NULL, 1, '{}')`)
	type update struct {
		statement   string
		invalidates bool
	}
	updates := []update{
		{"UPDATE t SET seen = NOW()", false},
		{"UPDATE t SET name = 'A'", true},
		{"UPDATE t SET name = NULL", true},
		{"UPDATE t SET name = ''", true},
		{"UPDATE t SET ratio = 1.0000001", true},
		{`UPDATE t SET doc = JSON_SET(doc, '$.a', 1)`, true},
		{"UPDATE t SET id = 2, seen = NULL", true},
		{"SET SESSION binlog_row_image = MINIMAL; UPDATE t SET seen = NOW(); SET SESSION binlog_row_image = FULL", false},
		{"SET SESSION binlog_row_image = MINIMAL; UPDATE t SET name = 'c'; SET SESSION binlog_row_image = FULL", true},
	}
	if mysqltest.MariaDB() { // it logs such a delete as an update of a hidden column
		updates = append(updates, update{"ALTER TABLE t ADD SYSTEM VERSIONING", false}, update{"DELETE FROM t", true})
	}

	p := w.process(t)
	listed := p.cacheOf(t, "listed", "t")
	f := p.newFeed(t, mysqlfeed.Config{})
	feed.KeysWith(f, "t", p.products, byID, feed.Options{Ignore: []string{"SEEN"}})
	feed.KeysWith(f, "t", listed, byID, feed.Options{Columns: []string{"name", "ratio", "doc"}})
	feedtest.Run(t, f)
	synced(t, f)
	for _, u := range updates {
		before := [2]uint64{p.products.Stats().Invalidated, listed.Stats().Invalidated}
		w.SQL(t, u.statement)
		synced(t, f)
		got := [2]bool{p.products.Stats().Invalidated > before[0], listed.Stats().Invalidated > before[1]}
		if got != [2]bool{u.invalidates, u.invalidates} {
			t.Errorf("%s: invalidated with Ignore, with Columns = %v", u.statement, got)
		}
	}
}

func TestOptions_AreCheckedAgainstTheDefinitions(t *testing.T) {
	w := newWorld(t)
	w.SQL(t, "CREATE TABLE t (id BIGINT UNSIGNED PRIMARY KEY, raw BINARY(16), price DECIMAL(9, 2), n DECIMAL(20), `a b` CHAR(36), e ENUM('x'), at DATETIME)")
	p := w.process(t)
	withOptions := func(options feed.Options) *feed.Feed {
		f := p.newFeed(t, mysqlfeed.Config{})
		feed.KeysWith(f, "t", p.products, byID, options)
		return f
	}
	for want, options := range map[string]feed.Options{
		`has no column "prize"`:     {Columns: []string{"prize"}},
		"has the type binary(16)":   {Keys: []string{"raw"}},
		"has the type decimal(9,2)": {Keys: []string{"price"}},
		"has the type enum":         {Keys: []string{"e"}},
		"has the type datetime":     {Keys: []string{"at"}},
	} {
		if err := withOptions(options).Run(t.Context()); !errors.Is(err, feed.ErrSetup) || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: got %v, want %q", options, err, want)
		}
	}
	f := withOptions(feed.Options{Keys: []string{"ID", "n", "a b"}})
	feedtest.Run(t, f)
	synced(t, f)
}

func TestSync_WaitsForTheReaderOnAnotherInstance(t *testing.T) {
	w := newWorld(t)
	w.withFeed(t)
	p := w.withFeed(t)
	for i := range 100 {
		_, err := p.products.Get(t.Context(), 1)
		must(t, err)
		want := fmt.Sprint("name ", i)
		w.SQL(t, fmt.Sprintf("UPDATE products SET name = '%s' WHERE id = 1", want))
		if i%40 == 0 {
			w.SQL(t, "FLUSH BINARY LOGS")
		}
		must(t, p.feed.Sync(t.Context()))
		if got, err := p.products.Get(cache.Consistent(t.Context()), 1); got != want {
			t.Fatalf("got %q, %v, want %q", got, err, want)
		}
	}
}

// Replicas and other consumers would get anything that the feed writes to the log.
func TestFeed_WritesNothingToTheLog(t *testing.T) {
	w := newWorld(t)
	end := func() string {
		return w.Value(t, flavor("SELECT @@global.gtid_executed", "SELECT @@global.gtid_binlog_pos"))
	}
	before := end()
	for range 2 { // a reader and a standby
		synced(t, w.withFeed(t).feed)
	}
	if after := end(); after != before || before == "" {
		t.Errorf("the log has gone from %q to %q", before, after)
	}
}

type label int

func (label) String() string { return "sent" }

// The cascade is not logged before MySQL 9.6, and invalidated the results of every table.
func TestWrap_ConfinesACascadeAndKnowsTheTypesOfKeys(t *testing.T) {
	w := newWorld(t)
	w.SQL(t, strings.Join(tablestest.Schema, ";")+"; INSERT INTO users (id, email) VALUES (1, 'a'); INSERT INTO orders VALUES (1, 1, 1, 1, NULL)")
	p := w.process(t)
	set, err := tables.New(p.client)
	if err != nil {
		t.Fatal(err)
	}
	defer set.Close()
	var queries atomic.Int64
	counting := func(table string) func(label) (int, error) {
		return func(label) (n int, err error) {
			queries.Add(1)
			err = w.DB.QueryRow("SELECT COUNT(*) FROM " + table).Scan(&n)
			return n, err
		}
	}
	orders := tablestest.Reading(set, tables.Wrap(set, "orders", counting("orders"), tables.Key("orders", "user_id")))
	items := tablestest.Reading(set, tables.Wrap(set, "items", counting("items"), tables.Key("items", "title")))
	if err := set.Start(t.Context(), p.newFeed(t, mysqlfeed.Config{})); err != nil {
		t.Fatal(err)
	}
	if found := fmt.Sprint(p.client.Check(t.Context())); strings.Count(found, "spelled differently") != 1 || !strings.Contains(found, "items.title") {
		t.Errorf("got %s", found)
	}
	var before int64
	feedtest.Eventually(t, "both results are cached", func() bool {
		before = queries.Load()
		_, _ = orders(1)
		_, _ = items(1)
		return queries.Load() == before
	})

	w.SQL(t, "DELETE FROM users")
	if err := set.Sync(t.Context()); err != nil {
		t.Fatal(err)
	}
	left, _ := orders(1)
	_, _ = items(1)
	if left != 0 || queries.Load() != before+1 {
		t.Errorf("got %d orders with %d queries", left, queries.Load()-before)
	}
}
