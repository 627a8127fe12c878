package mysqlfeed_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/go-nearside/nearside/internal/dev/feedtest"
	"github.com/go-nearside/nearside/invalidation/mysqlfeed"
)

// A commit that waits for a semisynchronous replica is in the log, but not visible.
func TestCommit_IsInvalidatedOnceVisible_Long(t *testing.T) {
	w := newWorld(t, "--max-binlog-size=8192")
	semisync := flavor("rpl_semi_sync_source", "rpl_semi_sync_master")
	w.SQL(t, flavor("INSTALL PLUGIN rpl_semi_sync_source SONAME 'semisync_source.so';", "")+
		fmt.Sprintf("SET GLOBAL %s_wait_point = AFTER_SYNC, GLOBAL %[1]s_timeout = 600000; CREATE TABLE filler (text TEXT)", semisync))
	p := w.withFeed(t)
	for _, name := range []string{"plain", "fills the file", "starts without a checkpoint", "fills the file and starts without a checkpoint"} {
		w.SQL(t, "FLUSH BINARY LOGS")
		p.sync(t)
		old, size, restart := cached(t, p.products, 1), 1, strings.Contains(name, "starts")
		if strings.Contains(name, "fills") {
			size = 9000
		}
		if restart {
			p.stop()
			w.namespace += "x"
			p = w.process(t)
		}
		w.SQL(t, "SET GLOBAL "+semisync+"_enabled = ON")
		committed := make(chan error)
		go func() {
			committed <- w.Try(t, fmt.Sprintf("BEGIN; UPDATE products SET name = '%s' WHERE id = 1; INSERT INTO filler VALUES (REPEAT('x', %d)); COMMIT", name, size))
		}()
		feedtest.Eventually(t, "the commit waits", func() bool {
			return len(w.column(t, "SELECT id FROM information_schema.processlist WHERE state LIKE '%semi-sync ACK%'")) > 0
		})
		if restart {
			p.run(t, mysqlfeed.Config{})
		}
		// Two samples of the lag are long enough for a feed that does not wait to finish.
		feedtest.Eventually(t, name+": the change counts as lag", func() bool { return p.feed.Stats().Lag.Seconds() > 1.5 })
		if got := cached(t, p.products, 1); got != old {
			t.Fatalf("%s: the change is visible: %q", name, got)
		}
		w.SQL(t, "SET GLOBAL "+semisync+"_enabled = OFF")
		must(t, <-committed)
		await(t, p.products, 1, name)
	}
}

func TestXA_IsInvalidatedAtItsCommit_Long(t *testing.T) {
	w := newWorld(t)
	p := w.withFeed(t)
	for _, restart := range []bool{false, true} {
		p.apply(t, step{sql: "XA START 'x'; UPDATE products SET name = NEW; XA END 'x'; XA PREPARE 'x'"})
		if restart {
			w.awaitCheckpoint(t)
			p.stop()
			p.start(t, mysqlfeed.Config{})
		}
		p.apply(t, step{"XA COMMIT 'x'", restart})
	}
}
