package mysqlfeed_test

import (
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/internal/dev/feedtest"
	"github.com/go-nearside/nearside/internal/dev/mysqltest"
	"github.com/go-nearside/nearside/invalidation/mysqlfeed"
)

// newReplica returns a world whose server is a writable replica of source.
func newReplica(t *testing.T) (w *world, source *mysqltest.Server) {
	w = newWorld(t, "--log-slave-updates=ON")
	source = mysqltest.Start(t)
	source.SQL(t, schema)
	w.SQL(t, "CREATE USER app;"+grantFeed)
	w.replicate(t, source)
	return w, source
}

// grantStatus follows the finding that asks for the privilege that MariaDB requires.
func (p *process) grantStatus(t *testing.T) {
	if mysqltest.MariaDB() {
		const remedy = "GRANT SLAVE MONITOR ON *.* TO `app`@`%`"
		p.awaitFinding(t, remedy)
		p.SQL(t, remedy)
	}
}

const stopped = "a replica whose replication has stopped"

func TestReplica_StoppedReplicationIsReported_Long(t *testing.T) {
	for _, thread := range []string{"IO_THREAD", "SQL_THREAD"} {
		t.Run(thread, func(t *testing.T) {
			w, _ := newReplica(t)
			p := w.process(t).start(t, mysqlfeed.Config{DSN: w.DSN("app")})
			w.SQL(t, "STOP REPLICA "+thread)
			p.grantStatus(t)
			p.awaitFinding(t, stopped)
			feedtest.Eventually(t, "the lag grows", func() bool { return p.feed.Stats().Lag > 2*time.Second })

			w.SQL(t, "STOP REPLICA; RESET REPLICA ALL") // the remedy after a promotion
			feedtest.Eventually(t, "the feed is healthy", func() bool { return !strings.Contains(p.findings(t), "replica") && p.feed.Stats().Lag == 0 })
		})
	}
}

func TestReplica_DelayCountsAsLag_Long(t *testing.T) {
	w, source := newReplica(t)
	w.SQL(t, "STOP REPLICA;"+flavor("CHANGE REPLICATION SOURCE TO SOURCE_DELAY = 3600", "CHANGE MASTER TO MASTER_DELAY = 3600")+"; START REPLICA")
	p := w.process(t).start(t, mysqlfeed.Config{DSN: w.DSN("app")})
	p.grantStatus(t)
	source.SQL(t, "UPDATE products SET name = 'new'")
	feedtest.Eventually(t, "the delay counts as lag", func() bool { return p.feed.Stats().Lag > 2*time.Second && !strings.Contains(p.findings(t), stopped) })
}
