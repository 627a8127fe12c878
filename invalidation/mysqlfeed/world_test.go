package mysqlfeed_test

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/feedtest"
	"github.com/go-nearside/nearside/internal/dev/mysqltest"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/invalidation/mysqlfeed"
)

func TestMain(m *testing.M) {
	_ = mysql.SetLogger(new(mysql.NopLogger)) // it fails only for nil
	redistest.Run(m)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// world is a database server and a Redis for its caches. The table marks lets a test wait for the feed.
type world struct {
	*mysqltest.Server
	redisAddr, namespace string
	log                  redistest.Log
}

const schema = `CREATE TABLE products (id BIGINT PRIMARY KEY, name VARCHAR(100)); INSERT INTO products VALUES (1, 'old'), (2, 'old');
	CREATE TABLE marks (id BIGINT PRIMARY KEY, name VARCHAR(100)); INSERT INTO marks VALUES (1, '')`

func newWorld(t *testing.T, options ...string) *world {
	t.Helper()
	t.Parallel()
	return newSerialWorld(t, options...)
}

func newSerialWorld(t *testing.T, options ...string) *world {
	t.Helper()
	server := redistest.Shared(t)
	w := &world{Server: mysqltest.Start(t, options...), redisAddr: server.Addr(), namespace: server.Prefix(t)}
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(w.log.String())
		}
	})
	w.SQL(t, schema)
	return w
}

// process is an instance of a service.
type process struct {
	*world
	client          *cache.Client
	db              atomic.Pointer[sql.DB]
	products, marks *cache.Cache[int64, string]
	feed            *mysqlfeed.Feed
	stop            func()
}

func (w *world) process(t *testing.T) *process { return w.processAt(t, w.redisAddr) }

func (w *world) processAt(t *testing.T, redisAddr string) *process {
	t.Helper()
	rdb := redis.NewClient(&redis.Options{Addr: redisAddr})
	t.Cleanup(func() { rdb.Close() })
	client, err := cache.Open(rdb, cache.Config{Namespace: w.namespace, ReadBudget: 5 * time.Second, WriteBudget: 5 * time.Second, Logger: slog.New(slog.DiscardHandler)})
	must(t, err)
	t.Cleanup(func() { client.Close() })
	p := &process{world: w, client: client}
	p.db.Store(w.DB)
	p.products, p.marks = p.cacheOf(t, "products", "products"), p.cacheOf(t, "marks", "marks")
	feedtest.Eventually(t, "the bus is live", client.Bus().Live)
	return p
}

// nameOf returns the name in a row, or "none" if there is no such row or table.
func nameOf(ctx context.Context, db *sql.DB, table string, id int64) (name string, err error) {
	err = db.QueryRowContext(ctx, fmt.Sprintf("SELECT COALESCE(MAX(name), 'none') FROM %s WHERE id = %d", table, id)).Scan(&name)
	if err != nil && strings.Contains(err.Error(), "Error 1146") {
		return "none", nil
	}
	return name, err
}

func (p *process) cacheOf(t *testing.T, name, table string) *cache.Cache[int64, string] {
	c, err := cache.New(p.client, name, cache.Single(func(ctx context.Context, id int64) (string, error) {
		return nameOf(ctx, p.db.Load(), table, id)
	}), cache.Policy{TTL: time.Hour})
	must(t, err)
	return c
}

func byID(r mysqlfeed.Row) (int64, error) { return r.Int64("id") }

// newFeed returns a feed without rules. The DSN defaults to that of root.
func (p *process) newFeed(t *testing.T, config mysqlfeed.Config) *mysqlfeed.Feed {
	t.Helper()
	config.DSN, config.Name, config.Logger = cmp.Or(config.DSN, p.DSN("root")), "shop", slog.New(slog.NewTextHandler(&p.log, nil))
	f, err := mysqlfeed.New(config)
	must(t, err)
	return f
}

// run runs a feed of products and marks, with further rules.
func (p *process) run(t *testing.T, config mysqlfeed.Config, rules ...func(*mysqlfeed.Feed)) {
	t.Helper()
	p.feed = p.newFeed(t, config)
	mysqlfeed.Keys(p.feed, "products", p.products, byID)
	mysqlfeed.Keys(p.feed, "marks", p.marks, byID)
	for _, add := range rules {
		add(p.feed)
	}
	p.stop = feedtest.Run(t, p.feed)
}

// start is run, and waits until the feed has caught up.
func (p *process) start(t *testing.T, config mysqlfeed.Config, rules ...func(*mysqlfeed.Feed)) *process {
	t.Helper()
	p.run(t, config, rules...)
	feedtest.Eventually(t, "the feed catches up", func() bool { return p.feed.Stats().CaughtUp })
	return p
}

func (w *world) withFeed(t *testing.T) *process { return w.process(t).start(t, mysqlfeed.Config{}) }

// cached returns a value once it is in the cache.
func cached(t *testing.T, c *cache.Cache[int64, string], id int64) (value string) {
	t.Helper()
	feedtest.Eventually(t, "the value is cached", func() bool {
		_, err := c.Get(t.Context(), id)
		if err == nil {
			value, err = c.GetCached(t.Context(), id)
		}
		return err == nil
	})
	return value
}

func await(t *testing.T, c *cache.Cache[int64, string], id int64, want string) {
	t.Helper()
	feedtest.Eventually(t, fmt.Sprintf("%s %d is %q", c.Name(), id, want), func() bool {
		got, err := c.Get(t.Context(), id)
		return err == nil && got == want
	})
}

var marks atomic.Int64

// sync waits until the feed has invalidated all earlier changes. The second mark is in a later batch than they are.
// Each mark is a new row, because a restarted feed repeats the invalidations of earlier marks.
func (p *process) sync(t *testing.T) {
	t.Helper()
	for range 2 {
		id := 1 + marks.Add(1)
		cached(t, p.marks, id)
		_, err := p.db.Load().Exec(fmt.Sprintf("INSERT INTO marks VALUES (%d, 'marked')", id))
		must(t, err)
		await(t, p.marks, id, "marked")
	}
}

// change runs statements, checks that products 1 and 2 are current afterward, and reports whether a whole cache
// was invalidated.
func (p *process) change(t *testing.T, statements string) (whole bool) {
	t.Helper()
	cached(t, p.products, 1)
	cached(t, p.products, 2)
	before := p.feed.Stats().Whole
	p.SQL(t, statements)
	p.sync(t)
	p.checkCurrent(t, statements, 1, 2)
	return p.feed.Stats().Whole > before
}

func (p *process) checkCurrent(t *testing.T, after string, ids ...int64) {
	t.Helper()
	for _, id := range ids {
		want, err := nameOf(t.Context(), p.db.Load(), "products", id)
		got, getErr := p.products.Get(t.Context(), id)
		if must(t, errors.Join(err, getErr)); got != want {
			t.Fatalf("after %s: product %d is %q, want %q", after, id, got, want)
		}
	}
}

func (p *process) findings(t *testing.T) string { return fmt.Sprint(p.client.Check(t.Context())) }

func (p *process) awaitFinding(t *testing.T, text string) {
	t.Helper()
	feedtest.Eventually(t, "a finding with "+text, func() bool { return strings.Contains(p.findings(t), text) })
}

// flavor returns the first text on MySQL and the second on MariaDB.
func flavor(mySQL, mariaDB string) string {
	if mysqltest.MariaDB() {
		return mariaDB
	}
	return mySQL
}

// resetLog deletes the binary log. MariaDB refuses while a feed reads it.
func (w *world) resetLog(t *testing.T) error {
	if w.Try(t, "RESET BINARY LOGS AND GTIDS") == nil {
		return nil
	}
	return w.Try(t, "RESET MASTER")
}

// purgeLog deletes all files of the binary log but a new one.
func (w *world) purgeLog(t *testing.T) {
	w.SQL(t, "FLUSH BINARY LOGS")
	feedtest.Eventually(t, "the log is purged", func() bool {
		files := w.column(t, "SHOW BINARY LOGS")
		w.SQL(t, "PURGE BINARY LOGS TO '"+files[len(files)-1]+"'")
		return len(files) == 1
	})
}

// column returns the first column of a result.
func (w *world) column(t *testing.T, query string) (values []string) {
	rows, err := w.DB.Query(query)
	must(t, err)
	defer rows.Close()
	columns, err := rows.Columns()
	must(t, err)
	targets := make([]any, len(columns))
	for i := range targets {
		targets[i] = new(sql.NullString)
	}
	for rows.Next() {
		must(t, rows.Scan(targets...))
		values = append(values, targets[0].(*sql.NullString).String)
	}
	must(t, rows.Err())
	return values
}
