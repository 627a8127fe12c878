package pgfeed_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/feedtest"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/invalidation/feed"
	"github.com/go-nearside/nearside/invalidation/pgfeed"
)

// TestRun_InvalidatesEveryKindOfChange checks that every kind of change is invalidated in all processes.
func TestRun_InvalidatesEveryKindOfChange(t *testing.T) {
	w := newWorld(t)
	a, f, _ := w.withFeed(t)
	b := w.process(t)
	both := func(ids ...int64) string {
		var all []string
		for _, id := range ids {
			if x, y := a.get(t, id), b.get(t, id); x == y {
				all = append(all, x)
			} else {
				all = append(all, x+"|"+y)
			}
		}
		return strings.Join(all, " ")
	}
	run := func(sql, want string) {
		t.Helper()
		w.postgres.SQL(t, sql)
		feedtest.Eventually(t, fmt.Sprintf("%.60q after %.60s", want, sql), func() bool { return both(1, 2, 3, 1000) == want })
	}
	awaitCaughtUp(t, f)
	run("SELECT 1", "old old old ")
	run("UPDATE products SET name = 'new' WHERE id = 1", "new old old ")
	run("INSERT INTO products VALUES (1000, repeat('long', 5000))", "new old old "+strings.Repeat("long", 5000))
	run("UPDATE products SET name = 'more' WHERE id = 1000", "new old old more")
	run("DELETE FROM products WHERE id = 2", "new  old more")
	run("UPDATE products SET id = 2 WHERE id = 3", "new old  more")
	run("BEGIN; UPDATE products SET name = 'x'; ROLLBACK", "new old  more")
	run("BEGIN; SAVEPOINT a; UPDATE products SET name = 'x' WHERE id = 1; ROLLBACK TO a; UPDATE products SET name = 'y' WHERE id = 2; COMMIT", "new y  more")
	run("ALTER TABLE products RENAME id TO number; UPDATE products SET name = 'z'; ALTER TABLE products RENAME number TO id", "z z  z")
	if n := f.Stats().Whole; n != 2 {
		t.Errorf("%d full invalidations, want 2: at startup and for the unknown column", n)
	}
	// This is not counted, because the next poll of the catalog finds a new file and invalidates the table again.
	run("TRUNCATE products", "   ")
	run("INSERT INTO products VALUES (1, 'again')", "again   ")
}

func TestSetup_ResolvesTableNames(t *testing.T) {
	w := newWorld(t)
	w.postgres.SQL(t, `CREATE SCHEMA shop; CREATE TABLE shop."Big Table" (id BIGINT PRIMARY KEY);
		CREATE TABLE parts (id BIGINT PRIMARY KEY) PARTITION BY RANGE (id); CREATE TABLE parts_1 PARTITION OF parts FOR VALUES FROM (0) TO (100);
		CREATE TABLE whole (id BIGINT); ALTER TABLE whole REPLICA IDENTITY FULL`)
	w.postgres.SQL(t, "CREATE PUBLICATION shop FOR TABLE parts") // with options that do not suit a feed
	p := w.process(t)
	f := w.feed(t, slog.DiscardHandler)
	seen := make(chan string, 100)
	for _, name := range []string{`shop."Big Table"`, "parts", "public.whole"} {
		pgfeed.Tags(f, name, p.client, func(r pgfeed.Row) ([]string, error) {
			id, err := r.Text("id")
			seen <- name + " " + id
			return []string{id}, err
		})
	}
	feedtest.Run(t, f)
	reads(t, f)
	w.postgres.SQL(t, `BEGIN; INSERT INTO shop."Big Table" VALUES (1); INSERT INTO parts VALUES (2); INSERT INTO whole VALUES (3); UPDATE whole SET id = 4; DELETE FROM parts; COMMIT`)
	for _, want := range []string{`shop."Big Table" 1`, "parts 2", "public.whole 3", "public.whole 3", "public.whole 4", "parts 2"} {
		if got := <-seen; got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestSetup_ErrorsGiveWorkingRemedies(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	w := newWorld(t, "max_replication_slots=1")
	w.postgres.SQL(t, `CREATE TABLE bare (id BIGINT); CREATE VIEW seen AS SELECT * FROM products; CREATE ROLE plain LOGIN; GRANT SELECT ON products TO plain`)
	as := func(role string) string { return strings.Replace(w.postgres.URL, "postgres@", role+"@", 1) }
	p := w.process(t)
	try := func(url, table string, wanted ...string) (message string) {
		t.Helper()
		f, err := pgfeed.New(pgfeed.Config{ConnString: url, Slot: "shop", Logger: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		pgfeed.Keys(f, table, p.products, byID)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		err = f.Run(ctx)
		for _, want := range wanted {
			if !errors.Is(err, feed.ErrSetup) || !strings.Contains(err.Error(), want) {
				t.Errorf("%s: err = %v, want %q", table, err, want)
			}
		}
		return fmt.Sprint(err)
	}
	w.postgres.SQL(t, "SELECT pg_create_physical_replication_slot('taken')")
	w.postgres.SQL(t, "CREATE UNLOGGED TABLE fast (id BIGINT PRIMARY KEY)")
	try(w.postgres.URL, "nothing", "there is no table nothing")
	try(w.postgres.URL, "Big Table", "name each table as in SQL")
	try(w.postgres.URL, "fast", "SET LOGGED")
	try(w.postgres.URL+"&nonsense=1", "products", "check Config.ConnString")
	try(w.postgres.URL, "bare", `ALTER TABLE "public"."bare" REPLICA IDENTITY FULL`)
	try(w.postgres.URL, "seen", "not an ordinary or partitioned table")
	try(as("nobody"), "products", "check Config.ConnString")
	try(as("plain"), "bare", "ALTER ROLE plain REPLICATION", "REPLICA IDENTITY FULL") // all problems are reported together

	// Running the suggested statements verbatim must fix the setup.
	for range 5 {
		message := try(as("plain"), "products")
		if strings.Contains(message, "raise max_replication_slots") {
			message = ""
		} else if _, do, found := strings.Cut(message, "run "); found {
			do, _, _ = strings.Cut(strings.TrimPrefix(do, "this as a superuser: "), " as a superuser")
			do, _, _ = strings.Cut(do, "\n")
			w.postgres.SQL(t, do)
			continue
		}
		if message != "" {
			t.Errorf("no statement in: %s", message)
		}
		break
	}
	try(as("plain"), "products", "raise max_replication_slots")
	w.postgres.SQL(t, "ALTER PUBLICATION shop SET TABLE products WHERE (id > 10)")
	try(w.postgres.URL, "products", "leaves out rows")

	replica := newWorldWith(t, "wal_level=replica")
	try(replica.postgres.URL, "products", "ALTER SYSTEM SET wal_level = 'logical'")
}

// TestNew_AcceptedSlotNamesAndURLsWork checks that every slot name that New accepts works, as does a
// connection pool's URL.
func TestNew_AcceptedSlotNamesAndURLsWork(t *testing.T) {
	w := newWorld(t)
	p := w.process(t)
	for _, slot := range []string{"user", "2fa"} { // a reserved word and an invalid identifier
		f, err := pgfeed.New(pgfeed.Config{ConnString: w.postgres.URL + "&pool_max_conns=3", Slot: slot, Logger: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		pgfeed.Keys(f, "products", p.products, byID)
		stop := feedtest.Run(t, f)
		reads(t, f)
		p.get(t, 1)
		w.postgres.SQL(t, "UPDATE products SET name = '"+slot+"'")
		feedtest.Eventually(t, "the new row is there", func() bool { return p.get(t, 1) == slot })
		stop()
	}
}

func TestNew_RejectsInvalidInput(t *testing.T) {
	var wrong *cache.ConfigError
	_, err := pgfeed.New(pgfeed.Config{Slot: "My Shop"})
	if !errors.As(err, &wrong) || !strings.Contains(err.Error(), "Config.Slot") || !strings.Contains(err.Error(), "Config.ConnString") {
		t.Errorf("err = %v", err)
	}
	if _, err := pgfeed.New(pgfeed.Config{Slot: "shop", ConnString: "postgres://u:secret@host:port/"}); err == nil || strings.Contains(err.Error(), "secret") {
		t.Errorf("err = %v", err)
	}
}
