package kafkafeed

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// survey is the state of the topics and the group at about one time.
type survey struct {
	all       kadm.TopicDetails // the topics of the cluster; nil unless they were asked for
	topics    kadm.TopicDetails // those of the feed
	committed kadm.OffsetResponses
	ends      kadm.ListedOffsets

	topicsErr  error // no other field is set
	offsetsErr error // ends may be incomplete
}

// takeSurvey only sends requests, so that it can run while the session polls. Any of them may go to a broker that hangs.
func takeSurvey(ctx context.Context, client *kgo.Client, group string, topics []string, discover bool) (v survey) {
	bounded, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	admin := kadm.NewClient(client)
	if discover {
		v.all, v.topicsErr = admin.ListTopics(bounded)
	}
	if v.topicsErr == nil {
		v.topics, v.topicsErr = admin.ListTopics(bounded, topics...)
	}
	if v.topicsErr != nil {
		return v
	}

	bounded, cancel = context.WithTimeout(ctx, lagTimeout)
	defer cancel()
	committed, err := admin.FetchOffsets(bounded, group)
	v.committed = committed
	v.ends, v.offsetsErr = listEnds(bounded, client, v.topics)
	if err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
		v.offsetsErr = err
	}
	return v
}

// listEnds returns the end offsets of partitions. After an error, it also returns those that are known. The method
// of kadm would wait for every partition of a topic, also for one without a leader.
func listEnds(ctx context.Context, client *kgo.Client, topics kadm.TopicDetails) (ends kadm.ListedOffsets, failed error) {
	const latest, anyEpoch = -1, -1
	request := kmsg.NewPtrListOffsetsRequest()
	ends = kadm.ListedOffsets{}
	for name, topic := range topics {
		asked := kmsg.ListOffsetsRequestTopic{Topic: name}
		for number, p := range topic.Partitions {
			if p.Leader < 0 {
				failed = partitionError(name, number, kerr.LeaderNotAvailable)
				continue
			}
			asked.Partitions = append(asked.Partitions, kmsg.ListOffsetsRequestTopicPartition{Partition: number, Timestamp: latest, CurrentLeaderEpoch: anyEpoch})
		}
		if len(asked.Partitions) > 0 {
			request.Topics = append(request.Topics, asked)
			ends[name] = map[int32]kadm.ListedOffset{}
		}
	}
	for _, shard := range client.RequestSharded(ctx, request) {
		if shard.Err != nil {
			failed = shard.Err
			continue
		}
		for _, topic := range shard.Resp.(*kmsg.ListOffsetsResponse).Topics {
			for _, p := range topic.Partitions {
				if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
					failed = partitionError(topic.Topic, p.Partition, err)
				} else if ends[topic.Topic] != nil {
					ends[topic.Topic][p.Partition] = kadm.ListedOffset{Topic: topic.Topic, Partition: p.Partition, Offset: p.Offset, LeaderEpoch: p.LeaderEpoch}
				}
			}
		}
	}
	return ends, failed
}

func partitionError(topic string, partition int32, err error) error {
	return fmt.Errorf("partition %d of %s: %w", partition, topic, err)
}
