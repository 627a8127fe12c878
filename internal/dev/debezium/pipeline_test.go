package debezium

import (
	"fmt"
	"maps"
	"net"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/go-nearside/nearside/internal/dev/mysqltest"
	"github.com/go-nearside/nearside/internal/dev/pgtest"
)

// pipeline is a database and a connector that captures it. Its name is the prefix of its topics and the name of the
// feed's group.
type pipeline struct {
	kafka  *kafka
	worker *worker
	name   string
	url    string // of PostgreSQL
	config map[string]string
	sql    func(t *testing.T, statements string)
}

func pipelineName(t *testing.T) string {
	return regexp.MustCompile(`\W+`).ReplaceAllString(strings.ToLower(t.Name()[strings.LastIndex(t.Name(), "/")+1:]), "_")
}

const createMarks = "CREATE TABLE marks (id SERIAL PRIMARY KEY)"

// onPostgres returns a pipeline whose connector has not started.
func onPostgres(t *testing.T, k *kafka, w *worker) *pipeline {
	t.Helper()
	db := pgtest.Start(t, "wal_level=logical", "max_slot_wal_keep_size=1GB")
	address, err := url.Parse(db.URL)
	must(t, err)
	p := &pipeline{kafka: k, worker: w, name: pipelineName(t), url: db.URL, config: documentedConfig(t, "PostgresConnector")}
	p.sql = func(t *testing.T, statements string) { db.SQL(t, statements) }
	p.sql(t, "CREATE ROLE debezium SUPERUSER LOGIN REPLICATION;"+createMarks)
	p.locate(address.Host)
	p.config["database.dbname"] = "postgres"
	p.config["table.include.list"] += `,public.(marks|signals|users.*)`
	return p
}

// onMySQL is onPostgres for MySQL.
func onMySQL(t *testing.T, k *kafka, w *worker) *pipeline {
	t.Helper()
	if mysqltest.MariaDB() {
		t.Fatal("MYSQLTEST_SERVER must name a mysqld; make test-long installs one")
	}
	db := mysqltest.Start(t, "--default-time-zone=+00:00", "--performance-schema=ON")
	p := &pipeline{kafka: k, worker: w, name: pipelineName(t), config: documentedConfig(t, "MySqlConnector")}
	p.sql = func(t *testing.T, statements string) { db.SQL(t, statements) }
	p.sql(t, "CREATE USER debezium IDENTIFIED BY 'secret'; GRANT SELECT, RELOAD, SHOW DATABASES, REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO debezium;"+createMarks)
	p.locate(db.Addr)
	p.config["schema.history.internal.kafka.bootstrap.servers"] = k.addr
	p.config["schema.history.internal.kafka.topic"] = "history-" + p.name
	return p
}

func (p *pipeline) locate(addr string) {
	p.config["database.hostname"], p.config["database.port"], _ = net.SplitHostPort(addr)
	p.config["topic.prefix"] = p.name
	p.config["poll.interval.ms"] = "20"
}

// topic returns the topic of a table.
func (p *pipeline) topic(table string) string {
	if p.config["database.include.list"] != "" {
		return p.name + ".shop." + table
	}
	return p.name + ".public." + table
}

// start starts the connector with further settings, and waits until it has sent all changes. It stops when the test
// ends.
func (p *pipeline) start(t *testing.T, settings map[string]string) {
	t.Helper()
	maps.Copy(p.config, settings)
	p.kafka.createTopics(t, 1, p.topic("marks"))
	p.worker.put(t, p.name, p.config)
	t.Cleanup(func() { p.worker.remove(t, p.name) })
	p.awaitConnector(t)
}

// awaitConnector waits until the earlier changes are in Kafka. Topics are written independently, so the first mark can
// overtake them, but the second is sent after the first has arrived.
func (p *pipeline) awaitConnector(t *testing.T) {
	t.Helper()
	for range 2 {
		before := p.kafka.length(t, p.topic("marks"))
		p.sql(t, "INSERT INTO marks VALUES (DEFAULT)")
		eventually(t, "the connector sends a mark", func() bool {
			p.worker.checkRunning(t, p.name)
			return p.kafka.length(t, p.topic("marks")) > before
		})
	}
}

// group returns the consumer group of the feed.
func (p *pipeline) group(t *testing.T) (name string) {
	t.Helper()
	eventually(t, "the feed has a group", func() bool {
		groups, _ := p.kafka.admin.ListGroups(t.Context())
		for name = range groups {
			if strings.HasPrefix(name, p.name+":") {
				return true
			}
		}
		return false
	})
	return name
}

// awaitFeed waits until the earlier changes are in Kafka, and the feed has committed all records of the topics.
func (p *pipeline) awaitFeed(t *testing.T, topics ...string) {
	t.Helper()
	p.awaitConnector(t)
	group := p.group(t)
	ends := p.kafka.ends(t, topics...)
	eventually(t, fmt.Sprint("the feed commits ", topics), func() bool {
		committed, _ := p.kafka.admin.FetchOffsets(t.Context(), group)
		done := true
		ends.Each(func(end kadm.ListedOffset) {
			at, known := committed.Lookup(end.Topic, end.Partition)
			done = done && known && at.At >= end.Offset
		})
		return done
	})
}
