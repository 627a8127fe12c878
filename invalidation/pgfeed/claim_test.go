package pgfeed_test

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/feedtest"
	"github.com/go-nearside/nearside/invalidation/feed"
	"github.com/go-nearside/nearside/invalidation/pgfeed"
)

// mustRefuse checks that Run returns a setup error with a text.
func mustRefuse(t *testing.T, f *pgfeed.Feed, want string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := f.Run(ctx); !errors.Is(err, feed.ErrSetup) || !strings.Contains(err.Error(), want) {
		t.Errorf("Run = %v, want %q", err, want)
	}
}

func (w *world) newFeed(t *testing.T, p *process) *pgfeed.Feed {
	f := w.feed(t, slog.DiscardHandler)
	pgfeed.Keys(f, "products", p.products, byID)
	return f
}

func (p *process) reportsUnlimitedWAL(t *testing.T) bool {
	return slices.ContainsFunc(p.client.Check(t.Context()), func(f cache.Finding) bool {
		return f.Severity == cache.SeverityError && strings.Contains(f.What, "WAL retention")
	})
}

func (w *world) limitWAL(t *testing.T, limit string) {
	w.postgres.SQL(t, "ALTER SYSTEM SET max_slot_wal_keep_size = '"+limit+"'")
	w.postgres.SQL(t, "SELECT pg_reload_conf()")
	feedtest.Eventually(t, "the setting applies", func() bool { return w.postgres.SQL(t, "SHOW max_slot_wal_keep_size") == limit })
}

func (w *world) dropSlot(t *testing.T) {
	feedtest.Eventually(t, "the slot is free", func() bool { return w.postgres.SQL(t, "SELECT count(*) FROM pg_replication_slots WHERE active") == "0" })
	w.postgres.SQL(t, "SELECT pg_drop_replication_slot('shop')")
}

func TestUnlimitedWAL_RefusesOnlyTheFirstSlot(t *testing.T) {
	t.Parallel()
	w := newWorldWith(t, "wal_level=logical")
	const created = "SELECT (SELECT count(*) FROM pg_replication_slots) + (SELECT count(*) FROM pg_publication)"
	for _, before := range []string{"SELECT", "SELECT", "CREATE PUBLICATION shop FOR TABLE products WITH (publish_via_partition_root)"} {
		w.postgres.SQL(t, before)
		want := w.postgres.SQL(t, created)
		mustRefuse(t, w.newFeed(t, w.process(t)), "ALTER SYSTEM SET max_slot_wal_keep_size")
		if got := w.postgres.SQL(t, created); got != want {
			t.Errorf("there are %s slots and publications, want %s", got, want)
		}
	}

	w.limitWAL(t, "10GB")
	_, _, stop := w.withFeed(t)
	stop()
	w.limitWAL(t, "-1")
	for _, lost := range []bool{false, true} {
		if lost {
			w.dropSlot(t)
			w.postgres.SQL(t, "COMMENT ON PUBLICATION shop IS NULL") // the checkpoint suffices
		}
		p, f, stop := w.withFeed(t)
		feedtest.Eventually(t, "the feed is current, so that wrapped functions are cached", func() bool { return f.Stats().Current })
		if !p.reportsUnlimitedWAL(t) {
			t.Errorf("lost: %v; Check = %v", lost, p.client.Check(t.Context()))
		}
		stop()
	}

	w.dropSlot(t)
	w.postgres.SQL(t, "DROP PUBLICATION shop") // the checkpoint remains
	mustRefuse(t, w.newFeed(t, w.process(t)), "max_slot_wal_keep_size")
}

func TestUnlimitedWAL_RecreatesTheSlotAfterAFailoverWithoutACheckpoint(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	const comment = "SELECT obj_description(oid, 'pg_publication') FROM pg_publication"
	w.postgres.SQL(t, `CREATE PUBLICATION shop FOR TABLE products WITH (publish_via_partition_root); COMMENT ON PUBLICATION shop IS 'Ann''s \ 100%s'`)
	for range 2 {
		_, _, stop := w.withLocalFeed(t)
		stop()
	}
	marked := w.postgres.SQL(t, comment)
	if !strings.HasPrefix(marked, `Ann's \ 100%s`+"\n") || strings.Count(marked, "nearside") != 1 {
		t.Errorf("the comment is %q", marked)
	}

	w.postgres = w.postgres.Standby(t, "wal_level=logical")
	w.postgres.SQL(t, "SELECT pg_promote()")
	p, _, _ := w.withLocalFeed(t)
	p.awaitName(t, 1, "old")
	w.postgres.SQL(t, "UPDATE products SET name = 'new'")
	p.awaitName(t, 1, "new")
	if !p.reportsUnlimitedWAL(t) {
		t.Errorf("Check = %v", p.client.Check(t.Context()))
	}

	restored := newWorldWith(t, "wal_level=logical")
	marked = strings.Replace(marked, "system ", "system 1", 1) // test servers are copies of one system
	restored.postgres.SQL(t, "CREATE PUBLICATION shop FOR TABLE products WITH (publish_via_partition_root); COMMENT ON PUBLICATION shop IS $$"+marked+"$$")
	mustRefuse(t, restored.newFeed(t, restored.process(t)), "max_slot_wal_keep_size")
}

func TestFeed_WorksWithoutTheMark(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.postgres.SQL(t, `CREATE FUNCTION hang() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(60); END';
		CREATE EVENT TRIGGER hang ON ddl_command_start WHEN TAG IN ('COMMENT') EXECUTE FUNCTION hang()`)
	p, _, _ := w.withLocalFeed(t)
	p.awaitName(t, 1, "old")
	w.postgres.SQL(t, "UPDATE products SET name = 'new'")
	p.awaitName(t, 1, "new")

	w = newWorldWith(t, "wal_level=logical")
	w.postgres.SQL(t, `CREATE ROLE feed LOGIN REPLICATION; REVOKE EXECUTE ON FUNCTION pg_control_system FROM PUBLIC;
		CREATE PUBLICATION shop FOR TABLE products WITH (publish_via_partition_root)`)
	w.process(t).refuses(t, strings.Replace(w.postgres.URL, "postgres@", "feed@", 1), "products", "max_slot_wal_keep_size")
}

func TestUnlimitedWAL_CanBeAllowed(t *testing.T) {
	t.Parallel()
	w := newWorldWith(t, "wal_level=logical")
	p := w.process(t)
	f, err := pgfeed.New(pgfeed.Config{ConnString: w.postgres.URL, Slot: "shop", AllowUnlimitedWAL: true, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	pgfeed.Keys(f, "products", p.products, byID)
	feedtest.Run(t, f)
	reads(t, f)
	if p.reportsUnlimitedWAL(t) {
		t.Errorf("Check = %v", p.client.Check(t.Context()))
	}
}

func TestSlot_OfAnotherProgramIsRefused(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.postgres.SQL(t, "SELECT pg_create_logical_replication_slot('shop', 'pgoutput')")
	position := w.slot(t, "confirmed_flush_lsn")
	for _, publication := range []string{"dbz_publication FOR ALL TABLES", "shop FOR TABLE products"} {
		w.postgres.SQL(t, "CREATE PUBLICATION "+publication)
		for range 2 { // the first attempt must leave nothing that the second takes for its own
			mustRefuse(t, w.newFeed(t, w.process(t)), "choose another Config.Slot")
		}
	}

	w.postgres.SQL(t, "ALTER PUBLICATION shop SET (publish_via_partition_root)")
	w.postgres.SQL(t, "UPDATE products SET name = 'unread'")
	other, err := pgconn.Connect(t.Context(), w.postgres.URL+"&replication=database")
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close(t.Context())
	options := pglogrepl.StartReplicationOptions{PluginArgs: []string{"proto_version '1'", "publication_names 'shop'"}}
	if err := pglogrepl.StartReplication(t.Context(), other, "shop", pglogrepl.LSN(w.slot(t, "confirmed_flush_lsn")), options); err != nil {
		t.Fatal(err)
	}
	mustRefuse(t, w.newFeed(t, w.process(t)), "choose another Config.Slot")
	if got := w.slot(t, "confirmed_flush_lsn"); got != position {
		t.Errorf("the slot has moved from %d to %d", position, got)
	}
}

func TestSlot_IsRecognizedByItsPublicationOrCheckpoint(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	_, _, stop := w.withFeed(t)
	stop()
	w.namespace += "-emptied"
	_, f, stop := w.withFeed(t)
	feedtest.Eventually(t, "the feed has stored a checkpoint", func() bool { return f.Stats().CaughtUp })
	stop()
	w.postgres.SQL(t, "DROP PUBLICATION shop")
	w.withFeed(t)
}
