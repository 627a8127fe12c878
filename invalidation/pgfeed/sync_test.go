package pgfeed_test

import (
	"fmt"
	"log/slog"
	"strconv"
	"strings"
	"testing"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/feedtest"
	"github.com/go-nearside/nearside/invalidation/feed"
	"github.com/go-nearside/nearside/invalidation/pgfeed"
)

// writeAndSync checks that a consistent read sees each of n updates once Sync has returned. after runs between the two.
func (p *process) writeAndSync(t *testing.T, f *feed.Feed, n int, after func()) {
	t.Helper()
	for i := range n {
		p.get(t, 1)
		want := fmt.Sprint("name ", i)
		if _, err := p.pool.Exec(t.Context(), "UPDATE products SET name = $1 WHERE id = 1", want); err != nil {
			t.Fatal(err)
		}
		after()
		if err := f.Sync(t.Context()); err != nil {
			t.Fatal(err)
		}
		if got, err := p.products.Get(cache.Consistent(t.Context()), 1); got != want {
			t.Fatalf("got %q, %v, want %q", got, err, want)
		}
	}
}

func TestSync_CoversAsynchronousCommitsOnAStandingByInstance(t *testing.T) {
	w := newWorld(t, "synchronous_commit=off", "wal_writer_delay=10s")
	w.withFeed(t)
	p, f := w.withOptions(t, "products", feed.Options{})
	feedtest.Run(t, f)
	synced(t, f)
	p.writeAndSync(t, f, 100, func() {})
}

// Another slot, such as Debezium's, gets logical decoding messages whatever its publication. The WAL ends in an open
// transaction here, which nothing flushes in time unless Sync sees to that.
func TestSync_LeavesNothingForOtherSlots(t *testing.T) {
	for name, c := range map[string]struct {
		settings []string
		role     string
	}{
		"synchronous commits":       {[]string{"wal_writer_delay=10s"}, "postgres"},
		"asynchronous commits":      {[]string{"wal_writer_delay=10s", "synchronous_commit=off"}, "postgres"},
		"without temporary objects": {[]string{"synchronous_commit=off"}, "restricted"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t, append(c.settings, "autovacuum=off")...)
			w.postgres.SQL(t, `CREATE ROLE restricted LOGIN REPLICATION; ALTER TABLE products OWNER TO restricted;
				GRANT CREATE ON DATABASE postgres TO restricted; REVOKE TEMPORARY ON DATABASE postgres FROM PUBLIC`)
			w.postgres.SQL(t, "SELECT pg_create_logical_replication_slot('neighbor', 'test_decoding')")
			decode := func(options string) string {
				return w.postgres.SQL(t, "SELECT string_agg(split_part(data, ' ', 1), ' ') FROM pg_logical_slot_get_changes('neighbor', NULL, NULL"+options+")")
			}

			p := w.process(t)
			f, err := pgfeed.New(pgfeed.Config{ConnString: strings.Replace(w.postgres.URL, "postgres@", c.role+"@", 1), Slot: "shop", Logger: slog.New(slog.DiscardHandler)})
			if err != nil {
				t.Fatal(err)
			}
			pgfeed.Keys(f, "products", p.products, byID)
			feedtest.Run(t, f)
			synced(t, f)
			open, err := p.pool.Begin(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			defer open.Rollback(t.Context())

			const updates = 3
			want := strings.TrimSpace(strings.Repeat("BEGIN table COMMIT ", updates))
			// The publication and the view are created once. Like any DDL, that looks like an empty transaction.
			for _, options := range []string{", 'skip-empty-xacts', 'on'", ""} {
				p.writeAndSync(t, f, updates, func() {
					if _, err := open.Exec(t.Context(), "UPDATE products SET name = 'uncommitted' WHERE id = 2"); err != nil {
						t.Fatal(err)
					}
				})
				if got := decode(options); got != want {
					t.Errorf("the other slot has %q, want only the updates", got)
				}
			}
			if views := w.postgres.SQL(t, "SELECT count(*) FROM pg_class WHERE relname = 'nearside_flush'"); (views == "0") != (c.role == "restricted") {
				t.Errorf("there are %s views", views)
			}
		})
	}
}

// PostgreSQL writes some WAL by itself, but seldom, so most calls must find nothing to flush.
func TestSync_TakesNoTransactionIDIfTheWALIsFlushed(t *testing.T) {
	w := newWorld(t, "autovacuum=off")
	_, f, _ := w.withFeed(t)
	synced(t, f)
	nextID := func() int64 {
		id, err := strconv.ParseInt(w.postgres.SQL(t, "SELECT pg_snapshot_xmax(pg_current_snapshot())"), 10, 64)
		if err != nil {
			t.Fatal(err)
		}
		return id
	}

	const calls = 100
	before := nextID()
	for range calls {
		if err := f.Sync(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	if taken := nextID() - before; taken > calls/10 {
		t.Errorf("%d calls have taken %d transaction IDs", calls, taken)
	}
}

// A permanent refusal is remembered, because each attempt adds an error to the log of the server.
func TestSync_CreatesItsViewAfterATransientError(t *testing.T) {
	for errorCode, wantViews := range map[string]string{"lock_not_available": "1", "insufficient_privilege": "0"} {
		t.Run(errorCode, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t, "synchronous_commit=off")
			w.postgres.SQL(t, `CREATE SEQUENCE attempts;
				CREATE FUNCTION refuse_once() RETURNS event_trigger LANGUAGE plpgsql AS $$
				BEGIN IF nextval('attempts') = 1 THEN RAISE `+errorCode+`; END IF; END $$;
				CREATE EVENT TRIGGER refuse_once ON ddl_command_start WHEN TAG IN ('CREATE VIEW') EXECUTE FUNCTION refuse_once()`)
			p, f, _ := w.withFeed(t)
			synced(t, f)
			p.writeAndSync(t, f, 10, func() {})
			if views := w.postgres.SQL(t, "SELECT count(*) FROM pg_class WHERE relname = 'nearside_flush'"); views != wantViews {
				t.Errorf("there are %s views, want %s", views, wantViews)
			}
		})
	}
}
