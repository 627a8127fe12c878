package pgfeed_test

import (
	"fmt"
	"os"
	"strings"
	"testing"
)

func catalogQuery(t *testing.T) string {
	t.Helper()
	query, err := os.ReadFile("tables.sql")
	if err != nil {
		t.Fatal(err)
	}
	return string(query)
}

// catalogBuffers returns the buffer accesses of the catalog query, which measure its work independently of the machine.
// The first run fills the caches of the session.
func (w *world) catalogBuffers(t *testing.T, tables string) (n int) {
	t.Helper()
	explain := fmt.Sprintf("EXPLAIN (ANALYZE, BUFFERS, TIMING off) EXECUTE q('{%s}', 'shop');", tables)
	plans := w.postgres.SQL(t, "SET enable_seqscan = off; SET jit = off; PREPARE q AS\n"+catalogQuery(t)+";"+explain+explain)
	plan := plans[max(0, strings.LastIndex("\n"+plans, "\nSort")):]
	_, count, _ := strings.Cut(plan, "shared hit=")
	if _, err := fmt.Sscan(count, &n); err != nil {
		t.Fatalf("%v in the plan:\n%s", err, plan)
	}
	t.Logf("%d buffers, %s", n, plan[strings.LastIndex(plan, "Execution"):])
	return n
}

func TestCatalog_CostsAFewBuffersPerTable(t *testing.T) {
	t.Parallel()
	w := newWorld(t, "autovacuum=off")
	var tables []string
	for n := range 10 {
		tables = append(tables, fmt.Sprint("t", n))
		w.postgres.SQL(t, fmt.Sprintf(`CREATE TABLE t%d (id bigint PRIMARY KEY, owner bigint, name text, url text, title varchar(80), n int,
			active bool, hidden bool, created timestamptz, updated timestamptz, extra jsonb, price numeric(9, 2))`, n))
	}
	w.postgres.SQL(t, "CREATE PUBLICATION shop FOR TABLE "+strings.Join(tables, ", "))
	if n := w.catalogBuffers(t, strings.Join(tables, ",")); n > 280 {
		t.Errorf("%d buffers for ten tables, want at most 280", n)
	}
}

func TestCatalog_CostIsLinearInPartitions_Long(t *testing.T) {
	t.Parallel()
	w := newWorld(t, "max_locks_per_transaction=256", "autovacuum=off")
	w.postgres.SQL(t, partitionedProducts)
	buffers := func(from, to int) int {
		w.postgres.SQL(t, fmt.Sprintf(`DO $$ BEGIN FOR n IN %d..%d LOOP
			EXECUTE format('CREATE TABLE p%%s PARTITION OF products FOR VALUES IN (%%1$s)', n); END LOOP; END $$`, from, to))
		return w.catalogBuffers(t, "products")
	}
	if few, many := buffers(2, 365), buffers(366, 1000); many > 4*few {
		t.Errorf("%d buffers for 365 partitions, %d for 1000", few, many)
	}
	p, f, _ := w.withFeed(t)
	awaitCaughtUp(t, f)
	p.get(t, 1000)
	w.postgres.SQL(t, "INSERT INTO products VALUES (1000, 'new')")
	p.awaitName(t, 1000, "new")
}

// releasedShape is how the releases compute the shape of a table, which their checkpoints store.
const releasedShape = `
	SELECT md5(concat_ws(' ', p.xmin, m.oid, c.oid, (
		SELECT string_agg(concat_ws(' ', u.attname, u.atttypid, u.attisdropped,
			(SELECT string_agg(enumlabel, ',' ORDER BY oid) FROM pg_enum WHERE enumtypid IN (y.oid, y.typelem, y.typbasetype)),
			(SELECT string_agg(attname, ',' ORDER BY attnum) FROM pg_attribute WHERE attrelid = y.typrelid),
			(SELECT oid FROM pg_attrdef WHERE u.attgenerated = 'v' AND adrelid = c.oid AND adnum = u.attnum)), ',' ORDER BY u.attnum)
		FROM pg_attribute u LEFT JOIN pg_type y ON y.oid = u.atttypid WHERE u.attrelid = c.oid AND u.attnum > 0)))
	FROM pg_class c LEFT JOIN pg_publication p ON pubname = 'shop' LEFT JOIN pg_publication_rel m ON prrelid = c.oid AND prpubid = p.oid
	WHERE c.oid = '%s'::regclass`

func TestCatalog_ShapesAreThoseOfReleasedCheckpoints(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.postgres.SQL(t, `
		CREATE TYPE mood AS ENUM ('calm', 'glad'); CREATE DOMAIN temper AS mood; CREATE TYPE pair AS (a int, b text);
		CREATE TABLE typed (id int PRIMARY KEY, gone text, m mood, ms mood[], t temper, p pair, ps pair[], r products, n int[], g int GENERATED ALWAYS AS (id + 1) STORED);
		ALTER TABLE typed DROP gone;
		CREATE TABLE empty ();
		CREATE PUBLICATION shop FOR TABLE typed`)
	for _, table := range []string{"products", "typed", "empty"} {
		query := strings.NewReplacer("$1", "'{"+table+"}'", "$2", "'shop'").Replace(catalogQuery(t))
		got := w.postgres.SQL(t, "SELECT shape FROM (\n"+query+") q WHERE asked = '"+table+"'")
		if want := w.postgres.SQL(t, fmt.Sprintf(releasedShape, table)); got != want || got == "" {
			t.Errorf("%s has the shape %q, want %q", table, got, want)
		}
	}
}
