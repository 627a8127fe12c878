package kafkafeed

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/invalidation/feed"
)

// topics tracks the topics of a session. Debezium writes each partition of a table to its own topic, so new
// ones can appear at any time.
type topics struct {
	client     *kgo.Client
	matcher    *matcher
	assignment *assignment

	configured        []string // Config.Topics
	names             []string // those, and the discovered topics of partitions
	existing, missing []string // of names
	unread            []string // likely topics of partitions that Config.TableOf does not map
	discovered        time.Time
}

// discoverEvery is how often all topics of the cluster are listed if Config.TableOf is not set.
const discoverEvery = time.Minute

// needsDiscovery reports whether the next survey should list all topics of the cluster.
func (t *topics) needsDiscovery() bool {
	age := time.Since(t.discovered)
	return age >= discoverEvery || t.matcher.tableOf != nil && age >= metadataMaxAge
}

// update records which topics exist. It is a setup error if all are missing.
func (t *topics) update(details kadm.TopicDetails) error {
	t.existing = nil
	t.missing = nil
	var partitions []topicPartition
	for _, topic := range details.Sorted() {
		switch {
		case topic.Err == nil:
			t.existing = append(t.existing, topic.Topic)
			for partition := range topic.Partitions {
				partitions = append(partitions, topicPartition{topic.Topic, partition})
			}
		case !errors.Is(topic.Err, kerr.UnknownTopicOrPartition):
			return explain(topic.Err)
		case slices.Contains(t.configured, topic.Topic): // a discovered one may be deleted with its partition
			t.missing = append(t.missing, topic.Topic)
		}
	}
	t.assignment.setPartitions(partitions)
	if len(t.existing) == 0 {
		return fmt.Errorf("%w: there is no topic %.1000s: check the names, or create the topics; Debezium creates one only for a table with rows",
			feed.ErrSetup, strings.Join(t.missing, " or "))
	}
	return nil
}

// discover starts to read the topics of new partitions, and reports whether there were any.
func (t *topics) discover(all kadm.TopicDetails) (added bool) {
	t.discovered = time.Now()
	t.unread = nil
	for _, topic := range all.Names() {
		if slices.Contains(t.names, topic) || !slices.ContainsFunc(t.names, func(name string) bool { return prefixOf(name) == prefixOf(topic) }) {
			continue
		}
		id := tableOf(topic)
		if mapped := t.matcher.mapped(id); mapped != id && len(t.matcher.exact(mapped)) > 0 {
			t.names = append(t.names, topic)
			t.client.AddConsumeTopics(topic)
			added = true
		} else if mapped == id && len(t.matcher.exact(id)) == 0 && len(t.matcher.likelyParents(id)) > 0 {
			t.unread = append(t.unread, topic)
		}
	}
	return added
}

func prefixOf(topic string) string { return topic[:strings.LastIndex(topic, ".")+1] }

func (t *topics) findings() (found []cache.Finding) {
	for _, topic := range t.missing {
		if slices.ContainsFunc(t.existing, func(other string) bool { return t.matcher.mapped(tableOf(other)) == tableOf(topic) }) {
			continue // a partitioned table has no topic of its own
		}
		found = append(found, cache.Finding{
			Severity: cache.SeverityWarning, What: "there is no topic " + topic, Why: "its table is followed only once it exists",
			Do: "check that Debezium writes to " + topic + "; it may create the topic with the first change",
		})
	}
	for _, rule := range t.matcher.withoutTopic(t.names) {
		found = append(found, cache.Finding{
			Severity: cache.SeverityWarning, What: "no topic of the feed is named after the table " + rule, Why: "its changes may not be read",
			Do: "add the topic of " + rule + " to Config.Topics, or correct the name in the rule",
		})
	}
	if len(t.unread) > 0 {
		found = append(found, cache.Finding{
			Severity: cache.SeverityWarning, What: fmt.Sprintf("the topic %s looks like that of a partition, but is not read (%d such topics)", t.unread[0], len(t.unread)),
			Why: "changes to its rows are not invalidated", Do: partitionAdvice,
		})
	}
	return found
}
