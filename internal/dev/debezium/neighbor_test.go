package debezium

import (
	"context"
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/feedtest"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/invalidation/pgfeed"
)

// Debezium sends every logical decoding message to a topic of its own, whatever its tables. If Kafka does not create that
// topic, the connector stops delivering rows and still reports RUNNING.
func TestPgfeed_SendsNothingToAConnectorOfTheSameDatabase(t *testing.T) {
	k := startKafka(t)
	syncBesideConnector(t, onPostgres(t, k, startWorker(t, k)))
}

func (k *kafka) topics(t *testing.T) []string {
	listed, err := k.admin.ListTopics(t.Context())
	must(t, err)
	return listed.Names()
}

func syncBesideConnector(t *testing.T, p *pipeline) {
	p.sql(t, "CREATE TABLE notes (id BIGINT PRIMARY KEY); INSERT INTO notes VALUES (1)")
	p.start(t, nil)
	before := p.kafka.topics(t)

	server := redistest.Shared(t)
	client, err := cache.Open(server.Client(t), cache.Config{Namespace: server.Prefix(t), ReadBudget: time.Minute, WriteBudget: time.Minute, Logger: slog.New(slog.DiscardHandler)})
	must(t, err)
	t.Cleanup(func() { client.Close() })
	notes, err := cache.New(client, "notes", func(context.Context, []int64) (map[int64]string, error) { return nil, nil }, cache.Policy{TTL: time.Hour})
	must(t, err)
	f, err := pgfeed.New(pgfeed.Config{ConnString: p.url, Slot: "notes", Logger: slog.New(slog.DiscardHandler)})
	must(t, err)
	pgfeed.Keys(f, "notes", notes, func(r pgfeed.Row) (int64, error) { return r.Int64("id") })
	feedtest.Run(t, f)
	eventually(t, "the feed has caught up", func() bool { return f.Sync(t.Context()) == nil })

	for _, synchronous := range []string{"on", "off"} {
		for range 5 {
			p.sql(t, "SET synchronous_commit = "+synchronous+"; UPDATE notes SET id = id")
			must(t, f.Sync(t.Context()))
		}
	}
	p.awaitConnector(t)
	if after := p.kafka.topics(t); !slices.Equal(after, before) {
		t.Errorf("the topics were %q, and are now %q", before, after)
	}

	p.sql(t, "SELECT pg_logical_emit_message(true, 'test', '')")
	eventually(t, "a message does get a topic", func() bool { return slices.Contains(p.kafka.topics(t), p.name+".message") })
}
