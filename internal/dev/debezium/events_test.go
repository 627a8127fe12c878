package debezium

import (
	"flag"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/go-nearside/nearside/internal/dev/debeziumcases"
	"github.com/go-nearside/nearside/internal/dev/feedtest"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/invalidation/kafkafeed"
)

var record = flag.Bool("record", false, "write the events to the testdata of kafkafeed")

func TestEvents_InvalidateTheirEntries(t *testing.T) {
	k := startKafka(t)
	w := startWorker(t, k)
	for _, c := range debeziumcases.All() {
		t.Run(c.Name, func(t *testing.T) {
			t.Parallel()
			newPipeline := onPostgres
			if c.MySQL {
				newPipeline = onMySQL
			}
			runCase(t, newPipeline(t, k, w), c)
		})
	}
}

func runCase(t *testing.T, p *pipeline, c debeziumcases.Case) {
	topics := c.TopicsWith(p.name)
	p.kafka.createTopics(t, 1, topics...)
	p.sql(t, c.Setup)
	f, err := kafkafeed.New(kafkafeed.Config{
		Brokers: []string{p.kafka.addr}, Topics: topics, Group: p.name, TableOf: c.TableOf, PrimaryKeys: c.PrimaryKeys, Logger: slog.New(slog.DiscardHandler),
	})
	must(t, err)
	entries := c.AddRules(t, f)
	feedtest.Run(t, f)
	eventually(t, "the feed catches up", func() bool { return f.Stats().CaughtUp })

	recorder := newRecorder(t, p.kafka, topics)
	var steps [][]debeziumcases.Record
	for i, step := range c.Steps {
		entries.Fill(t)
		if step.SQL != "" {
			p.sql(t, step.SQL)
		}
		if i == 0 {
			p.start(t, c.Connector)
		}
		if step.Awaits != "" {
			recorder.await(t, step.Awaits)
		}
		p.awaitFeed(t, topics...)
		steps = append(steps, recorder.next(t))
		entries.Check(t, step)
		reported := func() bool { return strings.Contains(entries.Findings(t), step.Finding) }
		if !redistest.Within(10*time.Second, reported) { // the feed reports after it has committed
			t.Errorf("Check = %s, want %q", entries.Findings(t), step.Finding)
		}
	}
	if *record {
		c.WriteRecords(t, "../../../invalidation/kafkafeed/testdata", steps)
	}
}

// recorder reads the topics of a case.
type recorder struct {
	kafka  *kafka
	client *kgo.Client
	topics []string

	count   int64
	pending []debeziumcases.Record
}

func newRecorder(t *testing.T, k *kafka, topics []string) *recorder {
	client, err := kgo.NewClient(kgo.SeedBrokers(k.addr), kgo.ConsumeTopics(topics...))
	must(t, err)
	t.Cleanup(client.Close)
	return &recorder{kafka: k, client: client, topics: topics}
}

func (r *recorder) catchUp(t *testing.T) {
	for length := r.kafka.length(t, r.topics...); r.count < length; {
		fetches := r.client.PollFetches(t.Context())
		must(t, fetches.Err())
		for _, record := range fetches.Records() {
			r.pending = append(r.pending, debeziumcases.Record{Topic: record.Topic, Key: record.Key, Value: record.Value})
			r.count++
		}
	}
}

// await waits for a record whose value contains a text.
func (r *recorder) await(t *testing.T, text string) {
	eventually(t, "a record contains "+text, func() bool {
		r.catchUp(t)
		return slices.ContainsFunc(r.pending, func(record debeziumcases.Record) bool { return strings.Contains(string(record.Value), text) })
	})
}

// next returns the records that were written since its last call.
func (r *recorder) next(t *testing.T) []debeziumcases.Record {
	r.catchUp(t)
	records := r.pending
	r.pending = nil
	return records
}
