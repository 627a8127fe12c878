package pgfeed_test

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/feedtest"
	"github.com/go-nearside/nearside/invalidation/pgfeed"
)

// byName is a cache whose key is the name of a product. Its rule also reads that column of old rows.
type byName struct {
	*world
	names *cache.Cache[string, bool]
	feed  *pgfeed.Feed
	stop  func()
}

func newByName(t *testing.T, schema string) *byName {
	t.Parallel()
	w := newWorld(t)
	w.postgres.SQL(t, schema)
	names, err := cache.New[string, bool](w.process(t).client, "by name", nil, cache.Policy{TTL: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	return &byName{world: w, names: names}
}

func (b *byName) start(t *testing.T, column string) {
	b.feed = b.world.feed(t, slog.DiscardHandler)
	pgfeed.Keys(b.feed, "products", b.names, func(r pgfeed.Row) (string, error) {
		name, ok := r.Lookup(column)
		if !ok {
			return "none", nil
		}
		return name, nil
	})
	b.stop = feedtest.Run(t, b.feed)
	awaitCaughtUp(t, b.feed)
	b.awaitCheckpoint(t)
}

// expect checks which of the keys old and unrelated a change invalidates.
func (b *byName) expect(t *testing.T, want string, change func()) {
	t.Helper()
	keys := []string{"old", "unrelated"}
	for _, key := range keys {
		if err := b.names.Set(t.Context(), key, true); err != nil {
			t.Fatal(err)
		}
	}
	change()
	b.awaitCheckpoint(t)
	var gone []string
	for _, key := range keys {
		if cached, _ := b.names.GetCached(t.Context(), key); !cached {
			gone = append(gone, key)
		}
	}
	if got := strings.Join(gone, " "); got != want {
		t.Errorf("invalidated %q, want %q", got, want)
	}
}

// The catalog is the same before and after, so only the messages show that the old name was not logged.
func TestPartition_IdentityAtTheTimeOfTheChangeCounts(t *testing.T) {
	const (
		full    = "ALTER TABLE p1 REPLICA IDENTITY FULL;"
		lowered = "ALTER TABLE p1 REPLICA IDENTITY DEFAULT;"
		enum    = "CREATE TYPE kind AS ENUM (); ALTER TABLE products ADD kind kind;"
		index   = "ALTER TABLE products ALTER name SET NOT NULL; CREATE UNIQUE INDEX i ON p1 (id, name); ALTER TABLE p1 REPLICA IDENTITY USING INDEX i;"
	)
	for name, tc := range map[string]struct{ schema, offline, restore string }{
		"update":             {full, lowered + "UPDATE products SET name = 'new'", full},
		"delete, root FULL":  {full + "ALTER TABLE products REPLICA IDENTITY FULL", lowered + "DELETE FROM products", full},
		"with a custom type": {full + enum, lowered + "UPDATE products SET name = 'new'", full},
		"index":              {index, lowered + "UPDATE products SET name = 'new'", "ALTER TABLE p1 REPLICA IDENTITY USING INDEX i"},
		"new partition": {
			full, "CREATE TABLE p2 PARTITION OF products DEFAULT; INSERT INTO products VALUES (2, 'x'); UPDATE products SET name = 'y' WHERE id = 2",
			"ALTER TABLE p2 REPLICA IDENTITY FULL",
		},
	} {
		t.Run(name, func(t *testing.T) {
			b := newByName(t, partitionedProducts+tc.schema)
			b.start(t, "name")
			b.stop()
			b.expect(t, "old unrelated", func() {
				b.postgres.SQL(t, tc.offline)
				b.postgres.SQL(t, tc.restore)
				b.start(t, "name")
			})
			b.postgres.SQL(t, "INSERT INTO products VALUES (1, 'old') ON CONFLICT (id) DO UPDATE SET name = 'old'")
			b.awaitCheckpoint(t)
			b.expect(t, "old", func() { b.postgres.SQL(t, "UPDATE products SET name = 'newer' WHERE id = 1") })
		})
	}
}

func TestPartition_WithAGeneratedColumnKeepsItsIdentity(t *testing.T) {
	b := newByName(t, partitionedProducts+`ALTER TABLE products ADD g INT; ALTER TABLE p1 REPLICA IDENTITY FULL;
		CREATE TABLE p2 (id BIGINT PRIMARY KEY, name TEXT, g INT GENERATED ALWAYS AS (1) STORED); INSERT INTO p2 VALUES (2, 'old')`)
	if b.postgres.SQL(t, "SHOW server_version_num") >= "16" { // a partition must agree with its root
		b.postgres.SQL(t, "ALTER TABLE p2 ALTER g DROP EXPRESSION")
	}
	b.postgres.SQL(t, "ALTER TABLE products ATTACH PARTITION p2 FOR VALUES IN (2)")
	b.start(t, "name")
	b.expect(t, "old", func() { b.postgres.SQL(t, "UPDATE products SET name = 'new' WHERE id = 1") })
	b.expect(t, "old unrelated", func() { b.postgres.SQL(t, "DELETE FROM products WHERE id = 2") })
}

// The new partition is described with the default identity, and is not written again.
func TestPartition_FormerIdentityIsForgotten(t *testing.T) {
	b := newByName(t, partitionedProducts+`ALTER TABLE products ALTER name SET NOT NULL, ADD note TEXT;
		CREATE UNIQUE INDEX i1 ON p1 (id, name); ALTER TABLE p1 REPLICA IDENTITY USING INDEX i1`)
	b.start(t, "name")
	const reader = "SELECT active_pid FROM pg_replication_slots"
	first := b.postgres.SQL(t, reader)
	b.postgres.SQL(t, `CREATE TABLE p2 PARTITION OF products DEFAULT; INSERT INTO products VALUES (2, 'x');
		CREATE UNIQUE INDEX i2 ON p2 (id, name); ALTER TABLE p2 REPLICA IDENTITY USING INDEX i2`)
	feedtest.Eventually(t, "the stream restarts", func() bool { return b.postgres.SQL(t, reader) != first })
	b.expect(t, "old", func() { b.postgres.SQL(t, "UPDATE products SET note = '' WHERE id = 1") })
}

// The manual recommends this identity for a rule that needs an old value.
func TestIndexIdentity_GivesTheOldValuesOfItsColumns(t *testing.T) {
	b := newByName(t, "CREATE UNIQUE INDEX products_identity ON products (id, name); ALTER TABLE products ADD note TEXT, REPLICA IDENTITY USING INDEX products_identity")
	b.start(t, "name")
	for _, change := range []string{"UPDATE products SET note = '' WHERE id = 1", "UPDATE products SET name = 'new' WHERE id = 2", "DELETE FROM products WHERE id = 3"} {
		b.expect(t, "old", func() { b.postgres.SQL(t, change) })
	}
}

func TestLookup_OfAColumnThatIsNeverSent(t *testing.T) {
	for _, column := range []string{"Name", "title", "generated"} {
		t.Run(column, func(t *testing.T) {
			b := newByName(t, "ALTER TABLE products ADD generated TEXT GENERATED ALWAYS AS (name) STORED")
			b.start(t, column)
			b.expect(t, "old unrelated", func() { b.postgres.SQL(t, "INSERT INTO products VALUES (200, 'old')") })
			(&process{client: b.names.Client()}).awaitFinding(t, `there is no column "`+column)
		})
	}
}
