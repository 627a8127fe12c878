package mysqlfeed_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"

	"github.com/go-nearside/nearside/internal/dev/feedtest"
	"github.com/go-nearside/nearside/internal/dev/mysqltest"
	"github.com/go-nearside/nearside/invalidation/mysqlfeed"
)

// awaitCheckpoint waits until the stored checkpoint covers all changes, as a standby sees it. It starts two
// instances, because the first becomes the reader if there is none. Stopping that one would not be enough: it stores no
// checkpoint within the second in which the log file was created.
func (w *world) awaitCheckpoint(t *testing.T) {
	first := w.withFeed(t)
	standby := w.withFeed(t)
	standby.stop()
	first.stop()
}

func TestGap_OnlyIfTheLogIsIncomplete_Long(t *testing.T) {
	w := newWorld(t)
	p := w.withFeed(t)
	grow := func() { w.SQL(t, strings.Repeat("UPDATE marks SET name = CONCAT('x', RAND());", 50)) }
	for _, tc := range []struct {
		name    string
		offline func()
		whole   bool
	}{
		{"rotation", func() { w.SQL(t, "FLUSH BINARY LOGS; FLUSH BINARY LOGS") }, false},
		{"purge", func() { w.purgeLog(t) }, true},
		{"reset", func() { feedtest.Eventually(t, "the reset", func() bool { return w.resetLog(t) == nil }) }, true},
		{"reset and growth", func() { feedtest.Eventually(t, "the reset", func() bool { return w.resetLog(t) == nil }); grow() }, true},
		{"crash", func() { w.Kill(); w.StartAgain(t) }, true},
		{"nothing", func() {}, false},
	} {
		w.awaitCheckpoint(t)
		cached(t, p.products, 1)
		p.stop()
		w.SQL(t, "UPDATE products SET name = '"+tc.name+"'")
		tc.offline()
		p.start(t, mysqlfeed.Config{}).checkCurrent(t, tc.name, 1)
		if whole := p.feed.Stats().Whole > 0; whole != tc.whole {
			t.Errorf("%s: whole cache invalidated: %v", tc.name, whole)
		}
	}
}

// The checkpoint is a valid position in the new log too.
func TestGap_ResetLogOfTheSameLength_Long(t *testing.T) {
	w := newWorld(t)
	p := w.process(t)
	for _, name := range []string{"one", "two"} {
		cached(t, p.products, 1)
		feedtest.Eventually(t, "the reset", func() bool { return w.resetLog(t) == nil })
		w.SQL(t, "UPDATE products SET name = '"+name+"'")
		p.start(t, mysqlfeed.Config{}).checkCurrent(t, name, 1)
		w.awaitCheckpoint(t)
		p.stop()
	}
}

func TestGap_ResetWhileReading_Long(t *testing.T) {
	w := newWorld(t)
	p := w.withFeed(t)
	for round := range 3 {
		p.sync(t)
		cached(t, p.products, 1)
		feedtest.Eventually(t, "the reset", func() bool {
			if mysqltest.MariaDB() {
				for _, id := range w.column(t, "SELECT id FROM information_schema.processlist WHERE command = 'Binlog Dump'") {
					w.Try(t, "KILL "+id)
				}
			}
			return w.resetLog(t) == nil
		})
		w.SQL(t, fmt.Sprintf("UPDATE products SET name = %d;", round)+strings.Repeat("UPDATE marks SET name = RAND();", 20*round))
		await(t, p.products, 1, fmt.Sprint(round))
	}
}

func TestGap_RestoredSnapshot_Long(t *testing.T) {
	w := newWorld(t, "--innodb-flush-log-at-trx-commit=1")
	w.Kill()
	snapshot := t.TempDir() + "/data"
	must(t, os.CopyFS(snapshot, os.DirFS(w.DataDir())))
	w.StartAgain(t)
	p := w.withFeed(t)
	p.change(t, "UPDATE products SET name = 'lost'")
	w.awaitCheckpoint(t)
	cached(t, p.products, 1)
	w.Kill()
	must(t, os.RemoveAll(w.DataDir()))
	must(t, os.CopyFS(w.DataDir(), os.DirFS(snapshot)))
	w.StartAgain(t)
	await(t, p.products, 1, "old")
}

// The new primary lacks a change, and the old one keeps its connections.
func TestFailover_InvalidatesAll_Long(t *testing.T) {
	w := newWorld(t)
	promoted := mysqltest.Start(t)
	promoted.SQL(t, schema)
	var primary atomic.Pointer[mysqltest.Server]
	primary.Store(w.Server)
	config := mysqlfeed.Config{BeforeConnect: func(_ context.Context, config *mysql.Config) error {
		config.Addr = primary.Load().Addr
		return nil
	}}
	p := w.process(t).start(t, config)
	standby := w.process(t).start(t, config)
	p.change(t, "UPDATE products SET name = 'lost'")
	cached(t, p.products, 1)
	primary.Store(promoted)
	p.db.Store(promoted.DB)
	await(t, p.products, 1, "old")
	p.sync(t)
	feedtest.Eventually(t, "the standby leaves the old primary", func() bool { return strings.Count(w.log.String(), "now leads to another server") == 2 })
	standby.stop()

	cached(t, p.products, 1)
	promoted.SQL(t, "SET GLOBAL read_only = ON")
	p.awaitFinding(t, "read-only")
	primary.Store(w.Server)
	p.db.Store(w.DB)
	await(t, p.products, 1, "lost")
}

// replicate makes the server a replica of source, from the current end of its log.
func (w *world) replicate(t *testing.T, source *mysqltest.Server) {
	host, port, _ := net.SplitHostPort(source.Addr)
	if mysqltest.MariaDB() {
		w.SQL(t, fmt.Sprintf("SET GLOBAL gtid_slave_pos = '%s'; CHANGE MASTER TO MASTER_HOST = '%s', MASTER_PORT = %s, MASTER_USER = 'root', MASTER_USE_GTID = slave_pos",
			source.Value(t, "SELECT @@gtid_binlog_pos"), host, port))
	} else {
		w.SQL(t, fmt.Sprintf("SET GLOBAL gtid_purged = '+%s'; CHANGE REPLICATION SOURCE TO SOURCE_HOST = '%s', SOURCE_PORT = %s, SOURCE_USER = 'root', SOURCE_AUTO_POSITION = 1",
			source.Value(t, "SELECT @@gtid_executed"), host, port))
	}
	w.SQL(t, "START REPLICA")
}

// The server is demoted and promoted again without a restart, and does not log what it replicates in between.
func TestFailover_AndBackInvalidatesAll_Long(t *testing.T) {
	w := newWorld(t, "--log-slave-updates=OFF", flavor("--replica-preserve-commit-order=OFF", "--skip-slave-start"))
	other := mysqltest.Start(t)
	other.SQL(t, schema)
	p := w.withFeed(t)
	w.awaitCheckpoint(t)
	cached(t, p.products, 1)
	w.replicate(t, other)
	p.awaitFinding(t, "does not log the changes that it replicates")
	other.SQL(t, "UPDATE products SET name = 'new'")
	feedtest.Eventually(t, "the change is replicated", func() bool { return w.Value(t, "SELECT name FROM products") == "new" })
	w.SQL(t, "STOP REPLICA; RESET REPLICA ALL")
	await(t, p.products, 1, "new")
}

// The source of a replicated change may not log cascades, even if the server does.
func TestCascades_OfReplicatedChangesAreCovered_Long(t *testing.T) {
	w := newWorld(t, "--log-slave-updates=ON")
	source := mysqltest.Start(t, "--loose-innodb-native-foreign-keys=ON")
	source.SQL(t, schema)
	for _, server := range []*mysqltest.Server{w.Server, source} {
		server.SQL(t, "CREATE TABLE parents (id BIGINT PRIMARY KEY); INSERT INTO parents VALUES (1), (2); ALTER TABLE products ADD FOREIGN KEY (id) REFERENCES parents (id) ON DELETE CASCADE")
	}
	w.replicate(t, source)
	p := w.withFeed(t)
	cached(t, p.products, 1)
	source.SQL(t, "DELETE FROM parents")
	await(t, p.products, 1, "none")
}

// The log is cut at the same transaction on every connection.
func TestLag_GrowsAcrossReconnects_Long(t *testing.T) {
	w := newWorld(t)
	p := w.process(t).start(t, mysqlfeed.Config{BeforeConnect: cutAt("poison")})
	w.awaitCheckpoint(t)
	w.SQL(t, "UPDATE products SET name = 'poison'")
	feedtest.Eventually(t, "the lag exceeds 11 s", func() bool { return p.feed.Stats().Lag.Seconds() > 11 })
	for range 20 {
		if found := p.findings(t); !strings.Contains(found, "the feed shop") {
			t.Fatalf("Check = %s", found)
		}
		time.Sleep(100 * time.Millisecond) // spreads the calls over several connections
	}
}

// cutAt returns a hook whose connections fail when they receive a text.
func cutAt(text string) func(context.Context, *mysql.Config) error {
	return func(_ context.Context, config *mysql.Config) error {
		config.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, network, address)
			return cuttingConn{conn, []byte(text)}, err
		}
		return nil
	}
}

type cuttingConn struct {
	net.Conn
	text []byte
}

func (c cuttingConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if bytes.Contains(p[:n], c.text) {
		c.Close()
		return 0, io.ErrUnexpectedEOF
	}
	return n, err
}
