package kafkafeed

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/go-nearside/nearside/internal/dev/debeziumcases"
	"github.com/go-nearside/nearside/internal/dev/feedtest"
	"github.com/go-nearside/nearside/invalidation/feed"
)

// The events in testdata come from Debezium; see internal/dev/debezium.
func TestDecoder_InvalidatesTheEntriesOfRecordedEvents(t *testing.T) {
	for _, c := range debeziumcases.All() {
		t.Run(c.Name, func(t *testing.T) {
			sinks := make(sinkSource)
			f, err := feed.New(sinks, feed.Config{Name: "test", Logger: slog.New(slog.DiscardHandler)})
			if err != nil {
				t.Fatal(err)
			}
			entries := c.AddRules(t, f)
			feedtest.Run(t, f)
			sink := <-sinks
			d := newDecoder(sink.Tables(), formats{mapTable: c.TableOf, primaryKeys: c.PrimaryKeys})
			for i, records := range c.ReadRecords(t, "testdata") {
				entries.Fill(t)
				batch := sink.Batch()
				for _, r := range records {
					d.add(batch, &kgo.Record{Topic: r.Topic, Key: r.Key, Value: r.Value})
				}
				if err := batch.Invalidate(t.Context()); err != nil {
					t.Fatal(err)
				}
				step := c.Steps[i]
				entries.Check(t, step)
				if found := fmt.Sprint(d.findings(), entries.Findings(t)); !strings.Contains(found, step.Finding) {
					t.Errorf("%s: findings %s, want %q", step.SQL, found, step.Finding)
				}
			}
		})
	}
}
