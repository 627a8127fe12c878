package debezium

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// kafka is a broker that is its own KRaft controller.
type kafka struct {
	*server
	addr  string
	admin *kadm.Client
}

const brokerProperties = `
process.roles=broker,controller
node.id=1
listeners=PLAINTEXT://%[1]s,CONTROLLER://%[2]s
controller.listener.names=CONTROLLER
controller.quorum.voters=1@%[2]s
log.dirs=%[3]s
offsets.topic.replication.factor=1
offsets.topic.num.partitions=1
group.initial.rebalance.delay.ms=0
log.initial.task.delay.ms=0
log.retention.check.interval.ms=500
`

func startKafka(t *testing.T) *kafka {
	t.Helper()
	k := &kafka{addr: reserveAddr(t)}
	client, err := kgo.NewClient(kgo.SeedBrokers(k.addr), kgo.MetadataMinAge(10*time.Millisecond))
	must(t, err)
	t.Cleanup(client.Close)
	k.admin = kadm.NewClient(client)

	k.server = newServer(t, "kafka.Kafka", fmt.Sprintf(brokerProperties, k.addr, reserveAddr(t), t.TempDir()), func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		brokers, err := k.admin.ListBrokers(ctx)
		return err == nil && len(brokers) == 1
	})
	format := java(t, "kafka.tools.StorageTool", "format", "--cluster-id", "AAAAAAAAAAAAAAAAAAAABw", "--config", k.properties)
	if out, err := format.CombinedOutput(); err != nil {
		t.Fatalf("formatting the storage: %v: %s", err, out)
	}
	k.start(t)
	return k
}

func (k *kafka) createTopics(t *testing.T, partitions int32, topics ...string) {
	t.Helper()
	created, err := k.admin.CreateTopics(t.Context(), partitions, 1, nil, topics...)
	must(t, err)
	must(t, created.Error())
	k.ends(t, topics...)
}

// ends returns the end offsets of topics, once all their partitions have a leader.
func (k *kafka) ends(t *testing.T, topics ...string) (ends kadm.ListedOffsets) {
	t.Helper()
	eventually(t, fmt.Sprint("the offsets of ", topics, " are known"), func() bool {
		var err error
		ends, err = k.admin.ListEndOffsets(t.Context(), topics...)
		return err == nil && ends.Error() == nil
	})
	return ends
}

// length returns the number of records that were ever written to topics.
func (k *kafka) length(t *testing.T, topics ...string) (n int64) {
	t.Helper()
	k.ends(t, topics...).Each(func(end kadm.ListedOffset) { n += end.Offset })
	return n
}
