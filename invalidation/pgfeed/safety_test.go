package pgfeed_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/go-nearside/nearside/internal/dev/feedtest"
	"github.com/go-nearside/nearside/invalidation/feed"
	"github.com/go-nearside/nearside/invalidation/pgfeed"
)

// refuses checks that a feed of the table fails with a setup error, and returns its text.
func (p *process) refuses(t *testing.T, url, table, want string) string {
	t.Helper()
	f, err := pgfeed.New(pgfeed.Config{ConnString: url, Slot: "shop", Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	pgfeed.Keys(f, table, p.products, byID)
	ctx, cancel := context.WithTimeout(t.Context(), 15*time.Second)
	defer cancel()
	if err = f.Run(ctx); !errors.Is(err, feed.ErrSetup) || !strings.Contains(err.Error(), want) {
		t.Errorf("%s: Run = %v, want %q", table, err, want)
	}
	return fmt.Sprint(err)
}

func (p *process) awaitFinding(t *testing.T, text string) {
	t.Helper()
	feedtest.Eventually(t, "a finding with "+text, func() bool { return strings.Contains(fmt.Sprint(p.client.Check(t.Context())), text) })
}

func (p *process) awaitName(t *testing.T, id int64, want string) {
	t.Helper()
	feedtest.Eventually(t, fmt.Sprintf("product %d is %q", id, want), func() bool { return p.get(t, id) == want })
}

func awaitCaughtUp(t *testing.T, f *pgfeed.Feed) {
	t.Helper()
	feedtest.Eventually(t, "the feed catches up", func() bool { return f.Stats().CaughtUp })
}

func (w *world) awaitSQL(t *testing.T, query, want string) {
	t.Helper()
	feedtest.Eventually(t, query+" returns "+want, func() bool { return w.postgres.SQL(t, query) == want })
}

func TestSynchronousStandby_NeverTheFeed(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	p, f, _ := w.withFeed(t)
	awaitCaughtUp(t, f)
	set := func(names string) {
		w.postgres.SQL(t, "ALTER SYSTEM SET synchronous_standby_names = '"+names+"'")
		w.postgres.SQL(t, "SELECT pg_reload_conf()")
		w.awaitSQL(t, "SHOW synchronous_standby_names", names)
	}
	// Without a flush position, a connection is not a candidate, whatever the setting becomes.
	w.awaitSQL(t, "SELECT flush_lsn IS NULL FROM pg_stat_replication", "t")
	for _, names := range []string{"*", "ANY 1 (*)"} {
		p.get(t, 1)
		set(names)
		if state := w.postgres.SQL(t, "SELECT sync_state FROM pg_stat_replication WHERE sync_state <> 'async'"); state != "" {
			t.Errorf("%s: the feed is a %s standby", names, state)
		}
		p.awaitFinding(t, "list your standbys")
		w.awaitSQL(t, "SELECT count(*) FROM pg_stat_replication", "0")
		p.refuses(t, w.postgres.URL, "products", "list your standbys") // as after a restart
		set("")
		w.postgres.SQL(t, "UPDATE products SET name = '"+names+"'")
		p.awaitName(t, 1, names)
	}
}

func TestReplicaIdentity_UnsafeTablesAreRefused(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	p := w.process(t)
	const full, partitioned = "REPLICA IDENTITY FULL", "(id int) PARTITION BY LIST (id); CREATE TABLE leaf PARTITION OF t DEFAULT"
	cases := map[string]string{ // the advice by definition
		partitioned + "; ALTER TABLE t " + full:                                                                          `"leaf" ` + full,
		"(id int PRIMARY KEY DEFERRABLE)":                                                                                `"t" ` + full,
		"(id int PRIMARY KEY); CREATE TABLE leaf () INHERITS (t)":                                                        `"leaf" ` + full,
		"(id int PRIMARY KEY); ALTER TABLE t REPLICA IDENTITY NOTHING":                                                   `"t" ` + full,
		"(id int NOT NULL); CREATE UNIQUE INDEX i ON t (id); ALTER TABLE t REPLICA IDENTITY USING INDEX i; DROP INDEX i": `"t" ` + full,
	}
	if w.postgres.SQL(t, "SHOW server_version_num") >= "18" {
		cases["(id int, g int GENERATED ALWAYS AS (id) STORED); ALTER TABLE t "+full] = "generated column g"
		cases["(id int, g int GENERATED ALWAYS AS (id) VIRTUAL); ALTER TABLE t "+full] = "generated column g"
		cases["(id int, g int GENERATED ALWAYS AS (id) STORED PRIMARY KEY)"] = "generated column g"
	}
	for definition, advice := range cases {
		w.postgres.SQL(t, "CREATE TABLE t "+definition+"; INSERT INTO t VALUES (1)")
		message := p.refuses(t, w.postgres.URL, "t", advice)
		if _, statement, ok := strings.Cut(message, " or run "); ok {
			w.postgres.SQL(t, "UPDATE t SET id = 2; "+statement)
			f := w.feed(t, slog.DiscardHandler)
			pgfeed.Keys(f, "t", p.products, byID)
			stop := feedtest.Run(t, f)
			reads(t, f)
			stop()
		}
		w.postgres.SQL(t, "UPDATE t SET id = 3; DELETE FROM t; DROP TABLE t CASCADE")
	}
}

func TestReplicaIdentity_TableThatBecomesUnsafeIsUnpublished_Long(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	p, _, _ := w.withFeed(t)
	w.postgres.SQL(t, "ALTER TABLE products DROP CONSTRAINT products_pkey")
	p.awaitFinding(t, "has no replica identity")
	p.get(t, 1)
	w.postgres.SQL(t, "UPDATE products SET name = 'new'; ALTER TABLE products ADD PRIMARY KEY (id)")
	p.awaitName(t, 1, "new")
}

func TestReplicaIdentity_PartitionWithItsOwnEntryIsUnpublished(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	p, _, _ := w.withFeed(t)
	w.postgres.SQL(t, `ALTER TABLE products RENAME TO p; CREATE TABLE products (LIKE p) PARTITION BY LIST (id);
		ALTER TABLE products ATTACH PARTITION p DEFAULT; ALTER TABLE p DROP CONSTRAINT products_pkey`)
	p.awaitFinding(t, "has no replica identity")
	w.postgres.SQL(t, "UPDATE products SET name = 'new'")
}

func TestReplicaIdentity_FormerTableIsUnpublished(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	p, _, _ := w.withFeed(t)
	w.postgres.SQL(t, "ALTER TABLE products RENAME TO former; ALTER TABLE former DROP CONSTRAINT products_pkey")
	p.awaitFinding(t, "there is no table products")
	w.postgres.SQL(t, "UPDATE former SET name = 'new'")
}

func TestSetup_ColumnListMustCoverTheIdentity(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	if w.postgres.SQL(t, "SHOW server_version_num") < "15" {
		t.Skip("column lists need PostgreSQL 15")
	}
	w.postgres.SQL(t, "CREATE PUBLICATION shop FOR TABLE products (name)")
	w.process(t).refuses(t, w.postgres.URL, "products", "replica identity columns")
	w.postgres.SQL(t, "ALTER PUBLICATION shop SET TABLE products (id, name)")
	p, _, _ := w.withFeed(t)
	for _, name := range []string{"new", "newer"} {
		w.postgres.SQL(t, "UPDATE products SET name = '"+name+"'")
		p.awaitName(t, 1, name)
	}
}

func TestSetup_InsertOnlyPublicationOfOtherTablesIsRefused(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	p := w.process(t)
	w.postgres.SQL(t, "CREATE TABLE audit (n int)")
	members := []string{"TABLE products, audit", "ALL TABLES"}
	if w.postgres.SQL(t, "SHOW server_version_num") >= "15" {
		members = append(members, "TABLES IN SCHEMA public")
	}
	for _, member := range members {
		w.postgres.SQL(t, "CREATE PUBLICATION shop FOR "+member+" WITH (publish = 'insert')")
		p.refuses(t, w.postgres.URL, "products", "includes other tables")
		w.postgres.SQL(t, "UPDATE audit SET n = 1; DROP PUBLICATION shop")
	}
	w.postgres.SQL(t, "CREATE PUBLICATION shop FOR TABLE products WITH (publish = 'insert')")
	w.withFeed(t)
}

func TestSetup_NamesTheRealCause(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	p := w.process(t)

	t.Run("open transaction", func(t *testing.T) {
		tx, err := p.pool.Begin(t.Context())
		if err == nil {
			defer tx.Rollback(t.Context())
			_, err = tx.Exec(t.Context(), "SELECT pg_current_xact_id()")
		}
		if err != nil {
			t.Fatal(err)
		}
		f := w.feed(t, slog.DiscardHandler)
		pgfeed.Keys(f, "products", p.products, byID)
		feedtest.Run(t, f)
		p.awaitFinding(t, fmt.Sprintf("open transaction (backend PIDs [%d])", tx.Conn().PgConn().PID()))
	})

	t.Run("pooler", func(t *testing.T) {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer listener.Close()
		go func() { // replies as PgBouncer does
			if conn, err := listener.Accept(); err == nil {
				defer conn.Close()
				backend := pgproto3.NewBackend(conn, conn)
				backend.ReceiveStartupMessage()
				backend.Send(&pgproto3.ErrorResponse{Severity: "FATAL", Code: "08P01", Message: "unsupported startup parameter: lock_timeout"})
				backend.Flush()
			}
		}()
		p.refuses(t, "postgres://app@"+listener.Addr().String()+"/shop?sslmode=disable", "products", "PgBouncer")
	})
}

func TestRun_OnAStandbyWaitsForItsPromotion(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.postgres = w.postgres.Standby(t, "wal_level=logical", "max_slot_wal_keep_size=1GB")
	p := w.process(t)
	f := w.feed(t, slog.DiscardHandler)
	pgfeed.Keys(f, "products", p.products, byID)
	feedtest.Run(t, f)
	p.awaitFinding(t, "leads to a standby")
	w.postgres.SQL(t, "SELECT pg_promote()")
	awaitCaughtUp(t, f)
}
