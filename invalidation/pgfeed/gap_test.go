package pgfeed_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"runtime/debug"
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/feedtest"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/invalidation/pgfeed"
)

func TestGap_UnreadableChangesInvalidateAll(t *testing.T) {
	redistest.Slow(t)
	for name, test := range map[string]struct {
		settings  []string
		meanwhile string // SQL to run while the feed is stopped
		running   string // SQL to run while it is active
		holds     string // a condition to wait for after meanwhile
	}{
		"the slot was dropped": {meanwhile: "SELECT pg_drop_replication_slot('shop'); UPDATE products SET name = 'new'"},
		"the slot was given up": {
			settings: []string{"max_slot_wal_keep_size=1MB", "min_wal_size=32MB", "wal_keep_size=0"},
			meanwhile: `UPDATE products SET name = 'new'; CREATE TABLE filler (t TEXT); INSERT INTO filler SELECT repeat(md5(n::text), 50) FROM generate_series(1, 40000) n;
				SELECT pg_switch_wal(); CHECKPOINT; SELECT pg_switch_wal(); CHECKPOINT`,
			holds: "SELECT wal_status = 'lost' FROM pg_replication_slots",
		},
		"the publication was recreated":   {meanwhile: "DROP PUBLICATION shop; UPDATE products SET name = 'new'; CREATE PUBLICATION shop FOR TABLE products WITH (publish_via_partition_root = true)"},
		"the publication was dropped":     {running: "DROP PUBLICATION shop; UPDATE products SET name = 'new'"},
		"the table was taken out":         {running: "ALTER PUBLICATION shop DROP TABLE products; UPDATE products SET name = 'new'"},
		"the table was replaced":          {running: "BEGIN; CREATE TABLE copy (LIKE products INCLUDING ALL); INSERT INTO copy SELECT id, 'new' FROM products; ALTER TABLE products RENAME TO before; ALTER TABLE copy RENAME TO products; COMMIT"},
		"the publication leaves out some": {running: "ALTER PUBLICATION shop SET (publish = 'insert'); UPDATE products SET name = 'new'"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t, test.settings...)
			p, f, stop := w.withFeed(t)
			w.postgres.SQL(t, "UPDATE products SET name = 'before' WHERE id = 2")
			feedtest.Eventually(t, "a row arrives", func() bool { return p.get(t, 1) == "old" && p.get(t, 2) == "before" })
			if test.running == "" {
				stop()
				for _, statement := range strings.SplitAfter(test.meanwhile, ";") { // some statements cannot run in a transaction
					w.postgres.SQL(t, statement)
				}
				if test.holds != "" && w.postgres.SQL(t, test.holds) != "t" {
					t.Fatalf("not true: %s", test.holds)
				}
				f = w.feed(t, slog.DiscardHandler)
				pgfeed.Keys(f, "products", p.products, byID)
				feedtest.Run(t, f)
			} else {
				w.postgres.SQL(t, test.running)
			}
			feedtest.Eventually(t, "the new row is there", func() bool { return p.get(t, 1) == "new" })
			reads(t, f)
			w.postgres.SQL(t, "UPDATE products SET name = 'newer' WHERE id = 1")
			feedtest.Eventually(t, "the next change arrives", func() bool { return p.get(t, 1) == "newer" })
		})
	}
}

// A commit is in the WAL before other sessions can see it, here for as long as a synchronous standby is
// missing.
func TestRun_WaitsUntilCommitIsVisible(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	w := newWorld(t)
	p, f, _ := w.withFeed(t)
	p.get(t, 1)
	w.postgres.SQL(t, "ALTER SYSTEM SET synchronous_standby_names = 'missing'")
	w.postgres.SQL(t, "SELECT pg_reload_conf()")
	feedtest.Eventually(t, "the setting holds", func() bool { return w.postgres.SQL(t, "SHOW synchronous_standby_names") == "missing" })
	rows, before := f.Stats().Rows, w.slot(t, "pg_current_wal_lsn()")
	updated := make(chan error, 1)
	go func() {
		_, err := p.pool.Exec(t.Context(), "UPDATE products SET name = 'new' WHERE id = 1") // if the test fails, this ends with its context
		updated <- err
	}()
	feedtest.Eventually(t, "the commit waits", func() bool {
		return w.postgres.SQL(t, "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'") == "1"
	})
	p.get(t, 2)
	w.postgres.SQL(t, "SET synchronous_commit = local; UPDATE products SET name = 'new' WHERE id = 2")
	feedtest.Eventually(t, "a visible commit is not delayed", func() bool { return p.get(t, 2) == "new" })
	for end := time.Now().Add(1500 * time.Millisecond); time.Now().Before(end); time.Sleep(time.Millisecond) {
		if name := p.get(t, 1); name != "old" || f.Stats().Rows != rows {
			t.Fatalf("%s, and %d rows are invalidated, of %d", name, f.Stats().Rows, rows)
		}
	}
	if at := w.slot(t, "confirmed_flush_lsn"); at > before {
		t.Errorf("confirmed up to %d, and the change was behind %d", at, before)
	}
	w.postgres.SQL(t, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'") // the transaction stays committed
	<-updated
	feedtest.Eventually(t, "the new row is there", func() bool { return p.get(t, 1) == "new" })
}

// TestRun_HugeTransactionUsesBoundedMemory_Long checks that a huge transaction needs little memory and one
// InvalidateAll. It measures the whole process, so it does not run in parallel.
func TestRun_HugeTransactionUsesBoundedMemory_Long(t *testing.T) {
	redistest.Slow(t)
	w := newWorld(t)
	p, f, _ := w.withFeed(t)
	w.postgres.SQL(t, "CREATE TABLE big AS SELECT n AS id FROM generate_series(1, 250000) n")
	p.get(t, 1)
	before := f.Stats().Whole
	defer debug.SetGCPercent(debug.SetGCPercent(20)) // otherwise uncollected garbage grows with what other tests left on the heap
	var memory runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&memory)
	at, most := memory.HeapAlloc, uint64(0)
	w.postgres.SQL(t, "INSERT INTO products SELECT id + 1000, 'x' FROM big; UPDATE products SET name = 'new' WHERE id = 1")
	feedtest.Eventually(t, "the new row is there", func() bool {
		runtime.ReadMemStats(&memory)
		most = max(most, memory.HeapAlloc)
		return p.get(t, 1) == "new"
	})
	if n := f.Stats().Whole - before; n != 1 {
		t.Errorf("%d full invalidations, want 1", n)
	}
	const bound = 40 << 20
	if most > at+bound {
		t.Errorf("%d MB more in use", (most-at)>>20)
	}
}

// TestSlot_WaitsForRedis checks that the slot does not advance before Redis confirms, even if the feed's
// process dies.
func TestSlot_WaitsForRedis(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	w := newWorld(t)
	w.redis = redistest.Start(t)
	p, f, stop := w.withFeed(t)
	p.get(t, 1)
	feedtest.Eventually(t, "all is confirmed", func() bool { return w.slot(t, "confirmed_flush_lsn") >= w.slot(t, "pg_current_wal_lsn()") })
	w.redis.Pause(t)
	before := w.slot(t, "pg_current_wal_lsn()")
	w.postgres.SQL(t, "UPDATE products SET name = 'new' WHERE id = 1")
	feedtest.Eventually(t, "the feed lags", func() bool { return f.Stats().Lag > 2*time.Second && f.Stats().Held > 0 })
	if at := w.slot(t, "confirmed_flush_lsn"); at > before {
		t.Errorf("confirmed up to %d, and the change was behind %d", at, before)
	}
	stop()
	w.redis.Resume(t)
	q, f, _ := w.withFeed(t)
	feedtest.Eventually(t, "the new row is there", func() bool { return q.get(t, 1) == "new" })
	feedtest.Eventually(t, "nothing lags", func() bool { return f.Stats().Lag < time.Second })
}

// A service that was stopped cannot notice the loss, but its feed then finds a checkpoint from before the change.
func TestRedisSnapshot_OldRowDoesNotReturn(t *testing.T) {
	redistest.Slow(t)
	for name, restarts := range map[string]bool{"the service keeps running": false, "the service restarts too": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w, ctx := newWorld(t), t.Context()
			w.redis = redistest.Start(t)
			p, _, stop := w.withFeed(t)
			confirmed := func() bool { return w.slot(t, "confirmed_flush_lsn") >= w.slot(t, "pg_current_wal_lsn()") }
			feedtest.Eventually(t, "a checkpoint is stored", confirmed)
			feedtest.Eventually(t, "the old row is in Redis", func() bool { return p.get(t, 1) == "old" && p.products.Look(ctx, "1").Redis.Usable })
			if err := w.redis.Admin().Save(ctx).Err(); err != nil {
				t.Fatal(err)
			}
			w.postgres.SQL(t, "UPDATE products SET name = 'new' WHERE id = 1")
			feedtest.Eventually(t, "the change is confirmed", confirmed)

			if restarts {
				stop()
				p.close()
			}
			w.redis.Kill(t)
			w.redis.StartAgain(t)
			if restarts {
				w.withFeed(t)
			}
			other := w.process(t)
			feedtest.Eventually(t, "Redis has the new row", func() bool {
				r, err := other.products.GetResult(cache.Consistent(ctx), 1)
				return err == nil && r.Tier == cache.TierRedis && r.Value == "new"
			})
		})
	}
}

// An instance gets no reply when it stores a checkpoint, and exits.
func TestFailedCheckpoint_DoesNotInvalidateAll_Long(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	proxy := redistest.NewProxy(t, w.redis.Addr())
	p, err := openProcess(w.postgres.URL, proxy.Addr(), w.namespace)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.close)
	f := w.feed(t, slog.DiscardHandler)
	pgfeed.Keys(f, "products", p.products, byID)
	stop := feedtest.Run(t, f)
	awaitCaughtUp(t, f)
	w.postgres.SQL(t, "UPDATE products SET name = 'checkpointed'")
	w.awaitCheckpoint(t)
	p.get(t, 1)
	proxy.DropReply(1000, `"place":`, false) // a field of the checkpoint
	w.postgres.SQL(t, "UPDATE products SET name = 'new'")
	proxy.Await(t, "a checkpoint fails", func(s redistest.Stats) bool { return s.Dropped > 0 })
	stop()
	q, f, _ := w.withFeed(t)
	awaitCaughtUp(t, f)
	if got, whole := q.get(t, 1), f.Stats().Whole; got != "new" || whole > 0 {
		t.Errorf("the product is %q, and %d whole caches were invalidated", got, whole)
	}
}

func TestRun_SurvivesPostgreSQLCrash(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	w := newWorld(t)
	p, f, _ := w.withFeed(t)
	awaitCaughtUp(t, f)
	for _, name := range []string{"a", "b", "c"} {
		whole := f.Stats().Whole
		p.get(t, 1)
		w.postgres.SQL(t, "UPDATE products SET name = '"+name+"' WHERE id = 1")
		w.postgres.Stop(t)
		feedtest.Eventually(t, "the feed reports the problem", func() bool { return f.Stats().Problem != nil })
		w.postgres.StartAgain(t)
		feedtest.Eventually(t, "the new row is there", func() bool {
			got, err := p.products.Get(t.Context(), 1)
			return err == nil && got == name
		})
		feedtest.Eventually(t, "the restart invalidates the cache", func() bool { return f.Stats().Whole > whole })
	}
	if err := f.Run(t.Context()); err == nil || errors.Is(err, context.Canceled) {
		t.Errorf("a second Run: %v", err)
	}
}

// A slot that exists shows that the setup once worked, so a missing privilege is retried.
func TestRun_RetriesDeniedReplication(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	w := newWorld(t)
	p, _, stop := w.withFeed(t)
	stop()
	w.postgres.SQL(t, `CREATE ROLE plain LOGIN REPLICATION; GRANT SELECT ON products TO plain; REVOKE EXECUTE ON FUNCTION pg_advisory_lock_shared(int, int) FROM PUBLIC`)
	f, err := pgfeed.New(pgfeed.Config{ConnString: strings.Replace(w.postgres.URL, "postgres@", "plain@", 1), Slot: "shop", Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	pgfeed.Keys(f, "products", p.products, byID)
	feedtest.Run(t, f)
	feedtest.Eventually(t, "the feed reports the problem", func() bool { return f.Stats().Problem != nil })
	w.postgres.SQL(t, "GRANT EXECUTE ON FUNCTION pg_advisory_lock_shared(int, int) TO PUBLIC")
	reads(t, f)
}

// The WAL would grow without limit if the slot advanced only for the feed's own tables.
func TestSlot_AdvancesWhileTablesAreIdle_Long(t *testing.T) {
	w := newWorld(t)
	p, _, _ := w.withFeed(t)
	w.postgres.SQL(t, "CREATE TABLE other (id BIGINT)")
	for round := range 5 {
		for i := range 40 { // enough that some arrive during an invalidation
			if _, err := p.pool.Exec(t.Context(), "UPDATE products SET name = $1 WHERE id = 1", fmt.Sprint(round, i)); err != nil {
				t.Fatal(err)
			}
		}
		w.postgres.SQL(t, "INSERT INTO other SELECT generate_series(1, 1000)")
		end := w.slot(t, "pg_current_wal_lsn()")
		feedtest.Eventually(t, "all is confirmed", func() bool { return w.slot(t, "confirmed_flush_lsn") >= end })
	}
}
