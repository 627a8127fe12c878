package pgfeed_test

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/feedtest"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/invalidation/pgfeed"
)

// more caches the name column of another table or query by ID.
func (p *process) more(t *testing.T, name, from string) (c *cache.Cache[int64, string], get func(id int64) string) {
	t.Helper()
	c, err := cache.New(p.client, name, cache.Single(func(ctx context.Context, id int64) (name string, err error) {
		err = p.pool.QueryRow(ctx, "SELECT coalesce(max(name), 'none') FROM "+from+" WHERE id = $1", id).Scan(&name)
		return name, err
	}), cache.Policy{TTL: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	return c, func(id int64) string {
		t.Helper()
		name, err := c.Get(t.Context(), id)
		if err != nil {
			t.Fatal(err)
		}
		return name
	}
}

// TestDDL_TableChangesInvalidate checks that a change to a table's columns, name, partitions or publication
// invalidates although the WAL stream does not report it.
func TestDDL_TableChangesInvalidate(t *testing.T) {
	redistest.Slow(t)
	const swap = "BEGIN; ALTER TABLE products RENAME TO x; ALTER TABLE spare RENAME TO products; ALTER TABLE x RENAME TO spare; COMMIT"
	const spare = "CREATE TABLE spare (LIKE products INCLUDING ALL); INSERT INTO spare SELECT id, 'new' FROM products"
	restart := "SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots"
	for name, test := range map[string]struct {
		before []string // run before the feed starts
		then   []string // run one at a time while the feed is active
		want   string   // the name of product 1
	}{
		"renamed briefly":                  {then: []string{"BEGIN; ALTER TABLE products RENAME TO locked; UPDATE locked SET name = 'new'; ALTER TABLE locked RENAME TO products; COMMIT"}, want: "new"},
		"swapped tables":                   {before: []string{spare}, then: []string{swap, "UPDATE spare SET name = 'night 2'", swap}, want: "night 2"},
		"no primary key for a while":       {then: []string{"ALTER TABLE products DROP CONSTRAINT products_pkey", restart, "ALTER TABLE products ADD PRIMARY KEY (id)", "UPDATE products SET name = 'new'"}, want: "new"},
		"a filter for a while":             {then: []string{"ALTER PUBLICATION shop SET TABLE products WHERE (id > 10)", "UPDATE products SET name = 'new' WHERE id = 1", "ALTER PUBLICATION shop SET TABLE products"}, want: "new"},
		"a partition is emptied":           {before: []string{"DROP TABLE products", "CREATE TABLE products (id BIGINT PRIMARY KEY, name TEXT) PARTITION BY RANGE (id); CREATE TABLE p1 PARTITION OF products FOR VALUES FROM (0) TO (100); INSERT INTO products VALUES (1, 'old')"}, then: []string{"TRUNCATE p1"}, want: ""},
		"a partition is dropped":           {before: []string{"DROP TABLE products", "CREATE TABLE products (id BIGINT PRIMARY KEY, name TEXT) PARTITION BY RANGE (id); CREATE TABLE p1 PARTITION OF products FOR VALUES FROM (0) TO (100); INSERT INTO products VALUES (1, 'old')"}, then: []string{"DROP TABLE p1"}, want: ""},
		"a table that inherits":            {before: []string{"DELETE FROM products; CREATE TABLE child (PRIMARY KEY (id)) INHERITS (products); INSERT INTO child VALUES (1, 'old')"}, then: []string{"UPDATE products SET name = 'new'"}, want: "new"},
		"the table is rewritten":           {then: []string{"ALTER TABLE products ALTER name TYPE TEXT USING upper(name)"}, want: "OLD"},
		"a table that cannot be published": {before: []string{"CREATE TABLE bare (id BIGINT PRIMARY KEY)"}, then: []string{"ALTER TABLE bare DROP CONSTRAINT bare_pkey", restart, "UPDATE products SET name = 'new'"}, want: "new"},
		"a schema with a dot":              {before: []string{`CREATE SCHEMA "v1.2"; ALTER TABLE products SET SCHEMA "v1.2"; ALTER ROLE postgres SET search_path = "v1.2"`}, then: []string{"UPDATE products SET name = 'new'"}, want: "new"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			for _, statements := range test.before {
				w.postgres.SQL(t, statements)
			}
			p := w.process(t)
			f := w.feed(t, slog.DiscardHandler)
			pgfeed.Keys(f, "products", p.products, byID)
			if strings.Contains(name, "cannot be published") {
				bare, _ := p.more(t, "bare", "products")
				pgfeed.Keys(f, "bare", bare, byID)
			}
			feedtest.Run(t, f)
			reads(t, f)
			for i, statements := range test.then {
				p.get(t, 1)
				whole := f.Stats().Whole
				w.postgres.SQL(t, statements)
				if i+1 < len(test.then) && !strings.HasPrefix(statements, "UPDATE") && statements != restart { // wait for the feed to notice the DDL
					feedtest.Eventually(t, "it is noticed", func() bool {
						return f.Stats().Whole > whole || strings.Contains(fmt.Sprint(p.client.Check(t.Context())), "is skipping a table")
					})
				}
			}
			feedtest.Eventually(t, "the row is current", func() bool { return p.get(t, 1) == test.want })
			feedtest.Eventually(t, "the feed reads", func() bool { return f.Stats().Active && f.Stats().Problem == nil })
		})
	}
}

// The stream omits the changes of a transaction that was open while its table was published.
func TestSetup_CoversTransactionOpenDuringPublish(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	w := newWorld(t)
	w.postgres.SQL(t, "CREATE TABLE orders (id BIGINT PRIMARY KEY, name TEXT); INSERT INTO orders VALUES (1, 'old')")
	p, _, stop := w.withFeed(t)
	stop()
	orders, order := p.more(t, "orders", "orders")
	tx, err := p.pool.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer tx.Rollback(context.Background())
	if _, err := tx.Exec(t.Context(), "UPDATE orders SET name = 'new'"); err != nil {
		t.Fatal(err)
	}
	f := w.feed(t, slog.DiscardHandler)
	pgfeed.Keys(f, "orders", orders, byID)
	feedtest.Run(t, f)
	reads(t, f)
	feedtest.Eventually(t, "the new table is invalidated", func() bool { return f.Stats().Whole > 0 })
	order(1)
	if err := tx.Commit(t.Context()); err != nil {
		t.Fatal(err)
	}
	feedtest.Eventually(t, "the new row is there", func() bool { return order(1) == "new" })
}

// TestKeys_OneTableFeedsTwoCaches checks that one table can feed two caches, under two names and by a column
// other than its key.
func TestKeys_OneTableFeedsTwoCaches(t *testing.T) {
	w := newWorld(t)
	w.postgres.SQL(t, "ALTER TABLE products ADD slug BIGINT; UPDATE products SET slug = id + 1000")
	p := w.process(t)
	second, get := p.more(t, "second", "products")
	slugs, bySlug := p.more(t, "slugs", "(SELECT slug AS id, name FROM products) s")
	log := new(strings.Builder)
	f := w.feed(t, slog.NewTextHandler(log, nil))
	pgfeed.Keys(f, "products", p.products, byID)
	pgfeed.Keys(f, "public.products", second, byID)
	pgfeed.Keys(f, "products", slugs, func(r pgfeed.Row) (int64, error) { return r.Int64("slug") })
	stop := feedtest.Run(t, f)
	reads(t, f)
	state := func() string { return fmt.Sprint(p.get(t, 1), get(1), bySlug(1001), bySlug(7)) }
	feedtest.Eventually(t, "all is read", func() bool { return state() == "oldoldoldnone" })
	w.postgres.SQL(t, "UPDATE products SET slug = 7, name = 'new' WHERE id = 1")
	feedtest.Eventually(t, "all is new", func() bool { return state() == "newnewnonenew" })
	stop()
	if !strings.Contains(log.String(), "REPLICA IDENTITY FULL") {
		t.Errorf("the log does not say that each update costs the whole cache: %s", log)
	}
}

// TestSlot_ReadByReleaseWithMoreTables_Long checks that the release that follows more tables reads the slot,
// whichever started first, and that changes skipped by the other are invalidated.
func TestSlot_ReadByReleaseWithMoreTables_Long(t *testing.T) {
	redistest.Slow(t)
	for _, older := range []bool{true, false} {
		t.Run(fmt.Sprint("the release with fewer tables is older: ", older), func(t *testing.T) {
			w := newWorld(t)
			w.postgres.SQL(t, "CREATE TABLE orders (id BIGINT PRIMARY KEY, name TEXT); INSERT INTO orders VALUES (1, 'old')")
			if !older {
				t.Cleanup(pgfeed.SetStarted(time.Now().Add(-time.Hour))) // set before the feed starts, and restored after it stops
			}
			less := w.start(t, "feeder")
			defer func() {
				less.Process.Kill()
				less.Wait()
			}()
			reader := func() string {
				return w.postgres.SQL(t, "SELECT coalesce(max(active_pid), 0) FROM pg_replication_slots WHERE slot_name = 'shop'")
			}
			feedtest.Eventually(t, "it reads", func() bool { return reader() != "0" })
			p := w.process(t)
			orders, order := p.more(t, "orders", "orders")
			prices, price := p.more(t, "prices", "products") // a second cache for a table that the other release follows
			order(1)
			price(1)
			w.postgres.SQL(t, "UPDATE orders SET name = 'new'; UPDATE products SET name = 'new'")
			feedtest.Eventually(t, "the other release has read the change", func() bool { return p.get(t, 1) == "new" })
			f := w.feed(t, slog.DiscardHandler)
			pgfeed.Keys(f, "products", p.products, byID)
			pgfeed.Keys(f, "products", prices, byID)
			pgfeed.Keys(f, "orders", orders, byID)
			feedtest.Run(t, f)
			reads(t, f)
			feedtest.Eventually(t, "the skipped cache is invalidated", func() bool { return order(1) == "new" && price(1) == "new" })
			now := reader()
			time.Sleep(2 * time.Second) // long enough for the other release to retake the slot
			if reader() != now {
				t.Error("the release with fewer tables retook the slot")
			}
		})
	}
}

func TestSlot_SharingByTwoServicesIsReported(t *testing.T) {
	redistest.Slow(t)
	w := newWorld(t)
	t.Cleanup(pgfeed.SetStarted(time.Now().Add(-time.Hour))) // otherwise it would take the slot
	other := w.start(t, "feeder")
	defer func() {
		other.Process.Kill()
		other.Wait()
	}()
	feedtest.Eventually(t, "it reads", func() bool { return w.postgres.SQL(t, "SELECT count(*) FROM pg_replication_slots WHERE active") == "1" })
	w.namespace += "b"
	p := w.process(t)
	f := w.feed(t, slog.DiscardHandler)
	pgfeed.Keys(f, "products", p.products, byID)
	feedtest.Run(t, f)
	feedtest.Eventually(t, "a finding", func() bool {
		return strings.Contains(fmt.Sprint(p.client.Check(t.Context())), "another program reads the slot shop and does not invalidate")
	})
}

// TestSlot_HandedOverWhenRedisIsUnreachable_Long checks that an instance that cannot reach Redis leaves the
// slot to one that can.
func TestSlot_HandedOverWhenRedisIsUnreachable_Long(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	w := newWorld(t)
	proxy := redistest.NewProxy(t, w.redis.Addr())
	stuck, err := openProcess(w.postgres.URL, proxy.Addr(), w.namespace)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(stuck.close)
	f := w.feed(t, slog.DiscardHandler)
	pgfeed.Keys(f, "products", stuck.products, byID)
	feedtest.Run(t, f)
	reads(t, f)
	p := w.process(t)
	g := w.feed(t, slog.DiscardHandler)
	pgfeed.Keys(g, "products", p.products, byID)
	feedtest.Run(t, g)
	feedtest.Eventually(t, "all is read", func() bool { return f.Stats().CaughtUp && p.get(t, 1) == "old" })
	proxy.BlackHole()
	defer proxy.Heal()
	w.postgres.SQL(t, "UPDATE products SET name = 'new'")
	feedtest.Eventually(t, "the other instance takes over", func() bool { return p.get(t, 1) == "new" })
}

// TestRun_RedisOutageDoesNotDelayOtherCaches checks that an outage of one Redis does not delay the caches in
// another.
func TestRun_RedisOutageDoesNotDelayOtherCaches(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	w := newWorld(t)
	p := w.process(t)
	disconnect := redistest.Start(t)
	q, err := openProcess(w.postgres.URL, disconnect.Addr(), w.namespace)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(q.close)
	f := w.feed(t, slog.DiscardHandler)
	pgfeed.Keys(f, "products", p.products, byID)
	pgfeed.Keys(f, "products", q.products, byID)
	feedtest.Run(t, f)
	reads(t, f)
	feedtest.Eventually(t, "all is read", func() bool { return f.Stats().CaughtUp && p.get(t, 1) == "old" && q.get(t, 1) == "old" })
	disconnect.Pause(t)
	for _, name := range []string{"new", "newer"} {
		w.postgres.SQL(t, "UPDATE products SET name = '"+name+"'")
		feedtest.Eventually(t, name+" is there", func() bool { return p.get(t, 1) == name })
	}
	disconnect.Resume(t)
	feedtest.Eventually(t, "the other one has it too", func() bool { return q.get(t, 1) == "newer" })
}

// TestCaughtUp_CoversEarlierChanges_Long checks that all changes made before the feed started are invalidated once
// it has caught up, even while changes keep arriving.
func TestCaughtUp_CoversEarlierChanges_Long(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	w := newWorld(t)
	p, f, stop := w.withFeed(t)
	feedtest.Eventually(t, "all is read", func() bool { return f.Stats().CaughtUp && p.get(t, 1) == "old" })
	stop()
	w.postgres.SQL(t, "UPDATE products SET name = 'new'; INSERT INTO products SELECT n, 'more' FROM generate_series(1000, 20000) n")
	f = w.feed(t, slog.DiscardHandler)
	pgfeed.Keys(f, "products", p.products, byID)
	feedtest.Run(t, f)
	feedtest.Eventually(t, "it has caught up", func() bool {
		w.postgres.SQL(t, "UPDATE products SET name = 'newer' WHERE id = 2")
		return f.Stats().CaughtUp
	})
	if name := p.get(t, 1); name != "new" {
		t.Errorf("the feed has caught up, and the product is %q", name)
	}
}

// A slot that another program advances has skipped changes.
func TestGap_SlotAdvancedExternally(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	for name, move := range map[string]string{
		"on":        "SELECT pg_replication_slot_advance('shop', pg_current_wal_lsn())",
		"recreated": "SELECT pg_drop_replication_slot('shop'); SELECT pg_create_logical_replication_slot('shop', 'pgoutput')",
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			p, _, stop := w.withFeed(t)
			feedtest.Eventually(t, "all is read", func() bool { return p.get(t, 1) == "old" })
			w.postgres.SQL(t, "UPDATE products SET name = 'old'")
			before := w.slot(t, "pg_current_wal_lsn()")
			feedtest.Eventually(t, "that is confirmed", func() bool { return w.slot(t, "confirmed_flush_lsn") >= before })
			stop()
			w.postgres.SQL(t, "UPDATE products SET name = 'new'")
			for _, statement := range strings.Split(move, "; ") {
				w.postgres.SQL(t, statement)
			}
			f := w.feed(t, slog.DiscardHandler)
			pgfeed.Keys(f, "products", p.products, byID)
			feedtest.Run(t, f)
			feedtest.Eventually(t, "the new row is there", func() bool { return p.get(t, 1) == "new" })
		})
	}
}

// TestGap_NotCausedByRoutineActivity_Long checks that routine database activity causes no InvalidateAll.
func TestGap_NotCausedByRoutineActivity_Long(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	w := newWorld(t)
	w.postgres.SQL(t, "DROP TABLE products; CREATE TABLE products (id BIGINT PRIMARY KEY, name TEXT) PARTITION BY RANGE (id); CREATE TABLE p1 PARTITION OF products FOR VALUES FROM (0) TO (100); INSERT INTO products VALUES (1, 'old')")
	p, f, stop := w.withFeed(t)
	feedtest.Eventually(t, "all is read", func() bool { return f.Stats().CaughtUp && p.get(t, 1) == "old" })
	whole := f.Stats().Whole
	w.postgres.SQL(t, "CREATE TABLE p2 PARTITION OF products FOR VALUES FROM (100) TO (200); INSERT INTO products VALUES (101, 'more'); CREATE INDEX ON products (name); ANALYZE products")
	for _, statement := range []string{"VACUUM products", "REINDEX TABLE products", "GRANT SELECT ON products TO PUBLIC", "COMMENT ON TABLE products IS 'x'", "SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots"} {
		w.postgres.SQL(t, statement)
		time.Sleep(1200 * time.Millisecond) // one poll of the feed
	}
	stop()
	g := w.feed(t, slog.DiscardHandler)
	pgfeed.Keys(g, "products", p.products, byID)
	feedtest.Run(t, g)
	reads(t, g)
	w.postgres.SQL(t, "UPDATE products SET name = 'new' WHERE id = 101")
	feedtest.Eventually(t, "the new row is there", func() bool { return p.get(t, 101) == "new" })
	if n := f.Stats().Whole - whole + g.Stats().Whole; n != 0 {
		t.Errorf("%d full invalidations", n)
	}
	w.postgres.SQL(t, "DROP TABLE p2")
	feedtest.Eventually(t, "a partition that is dropped is noticed", func() bool { return p.get(t, 101) == "" })
}
